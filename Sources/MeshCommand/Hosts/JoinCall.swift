// The joining host's call to its inviter. Dials all of the join token's addresses at once; the first that knows the token wins.

import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO

struct JoinCall {
    private enum State: Equatable {
        case connecting
        case talking
        case over(Outcome)
    }

    /// Why an address led to nothing; what was nearest to success comes last.
    private enum Outcome: Int, Comparable {
        case unknownName, unreachable, silent, refused, strange
        static func < (left: Outcome, right: Outcome) -> Bool { left.rawValue < right.rawValue }
    }

    private final class Attempt {
        let address: JoinToken.Address
        let endpoint: Endpoint?
        let socket: Int32
        var state: State
        var session: JoinSession?

        init(_ address: JoinToken.Address, _ endpoint: Endpoint?) {
            self.address = address
            self.endpoint = endpoint
            guard let endpoint else {
                socket = -1
                state = .over(.unknownName)
                return
            }
            socket = Socket.connected(to: endpoint, isBlocking: false) ?? -1
            state = socket >= 0 ? .connecting : .over(Attempt.outcome(errno))
        }

        deinit { if socket >= 0 { close(socket) } }

        static func outcome(_ code: Int32) -> Outcome { code == ECONNREFUSED ? .refused : .unreachable }
    }

    /// Where the answer came from.
    let address: JoinToken.Address
    let answer: JoinAnswer

    /// - Parameter former: the expired certificate of a host that asks to be renewed.
    init(_ code: JoinToken, _ request: TrustRequest, signedBy key: SigningKeyPair, former: Certificate? = nil)
        throws(CommandError)
    {
        let attempts = code.addresses.flatMap { address in
            JoinCall.endpoints(of: address).map { Attempt(address, $0) }
        }
        let deadline = MonotonicTime.awakeMilliseconds() + 20_000
        // After this time, addresses that haven't accepted the connection aren't waited for.
        let timeout = MonotonicTime.awakeMilliseconds() + 5_000
        while MonotonicTime.awakeMilliseconds() < deadline {
            var waited = attempts.filter { if case .over = $0.state { false } else { true } }
            if MonotonicTime.awakeMilliseconds() > timeout { waited.removeAll { $0.state == .connecting } }
            guard !waited.isEmpty else { break }
            var polls = waited.map {
                Poll.Source($0.socket, events: $0.state == .connecting ? POLLOUT : POLLIN)
            }
            Poll.wait(for: &polls, milliseconds: 100)
            for (attempt, found) in zip(waited, polls) where found.isReady {
                if let answer = JoinCall.advance(attempt, code, request.signed(by: key), former) {
                    address = attempt.address
                    self.answer = answer
                    return
                }
            }
        }
        throw JoinCall.failure(attempts, code)
    }

    /// The answer, if it admits this key to the domain that the token names.
    func admission(by code: JoinToken, of key: SigningPublicKey) throws(CommandError) -> (
        grant: TrustGrant, inviter: String, manages: Bool
    ) {
        switch answer {
        case .refused(let reason): throw CommandError(refusal: reason)
        case .admitted(let grant, let inviter, let manages):
            guard code.names(grant.bundle) else {
                throw CommandError(
                    "the trust domain of the host at \(address) does not match the token",
                    fix: "don't trust that host; create a new join token on the intended host")
            }
            if let objection = grant.objection(to: key, at: KeyFiles.now()) {
                throw CommandError(
                    "cannot join: the certificate that \(inviter) issued is invalid: \(objection)",
                    fix: "create a new join token")
            }
            return (grant, inviter, manages)
        }
    }

    /// Nil, once, for a name that nobody knows.
    private static func endpoints(of address: JoinToken.Address) -> [Endpoint?] {
        guard case .name(let name, let port) = address else {
            if case .endpoint(let endpoint) = address { return [endpoint] }
            return []
        }
        let found = (try? ResolvedAddress.all(of: name, port: port))?.prefix(4).map(\.endpoint) ?? []
        return found.isEmpty ? [nil] : found
    }

    private static func advance(
        _ attempt: Attempt, _ code: JoinToken, _ request: [UInt8], _ former: Certificate?
    ) -> JoinAnswer? {
        do {
            if attempt.state == .connecting {
                let error = Socket.failure(of: attempt.socket)
                guard error == 0 else {
                    attempt.state = .over(Attempt.outcome(error))
                    return nil
                }
                let ephemeral = X25519KeyPair(secret: try KeyFiles.random())
                attempt.session = try JoinSession(joiningBy: code.secret, ephemeral: ephemeral)
                attempt.state = .talking
                flush(attempt)
                return nil
            }
            guard let piece = Socket.receive(from: attempt.socket, atMost: 16_384) else {
                // A caller with the wrong join token gets no answer.
                attempt.state = .over(.strange)
                return nil
            }
            if piece.isEmpty { return nil }
            let wasEstablished = attempt.session?.isEstablished == true
            let messages = try attempt.session?.receive(piece) ?? []
            if attempt.session?.isEstablished == true, !wasEstablished {
                let spec = JoinRequest(request: request, time: WallTime.current(), former: former?.encoded)
                try attempt.session?.send(spec.encoded())
            }
            flush(attempt)
            return try messages.first.map { try JoinAnswer(canonical: $0) }
        } catch {
            attempt.state = .over(.strange)
            return nil
        }
    }

    /// The output is far smaller than a socket's buffer.
    private static func flush(_ attempt: Attempt) {
        _ = Socket.send(attempt.session?.takeOutput() ?? [], to: attempt.socket)
    }

    // MARK: Failure

    private static func failure(_ attempts: [Attempt], _ code: JoinToken) -> CommandError {
        let outcomes = attempts.map { attempt -> (Outcome, Attempt) in
            if case .over(let outcome) = attempt.state { return (outcome, attempt) }
            return (.silent, attempt)
        }
        guard let (outcome, attempt) = outcomes.max(by: { $0.0 < $1.0 }) else {
            return CommandError("the token contains no address", fix: "create a new token with mesh invite")
        }
        let addresses = code.addresses.map(\.description).joined(separator: ", ")
        let port = attempt.address.port
        switch outcome {
        case .strange where code.isForGuests:
            return CommandError(
                "the host at \(attempt.address) doesn't know this token",
                fix: "check mesh invite --list on that host, or create a new token with mesh invite --guests")
        case .strange:
            return CommandError(
                "the host at \(attempt.address) doesn't know this token",
                fix: "the token was already used or has expired, or another host now has that address: "
                    + "create a new join token with mesh invite")
        case .refused:
            return CommandError(
                "nothing listens at \(attempt.address)",
                fix: "run mesh node status on the inviting host (an unexpired token works again once its "
                    + "node is running), or check whether a firewall rejects port \(port)/tcp")
        case .silent, .unreachable:
            return CommandError(
                "the inviting host is not responding at \(addresses)",
                fix: "check that firewalls allow port \(port)/tcp into that host and out of this host, or "
                    + "specify a reachable address: mesh invite --address")
        case .unknownName:
            return CommandError(
                "cannot resolve \(attempt.address)",
                fix: "check this host's /etc/resolv.conf, or create the token with an IP address: mesh "
                    + "invite --address")
        }
    }
}
