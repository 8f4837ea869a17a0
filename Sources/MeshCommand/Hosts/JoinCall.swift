// The joining host's call to the one that has invited it: all of the code's addresses at once, and the first that
// knows the code.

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
        let place: InvitationCode.Place
        let endpoint: Endpoint?
        let socket: Int32
        var state: State
        var session: JoinSession?

        init(_ place: InvitationCode.Place, _ endpoint: Endpoint?) {
            (self.place, self.endpoint) = (place, endpoint)
            guard let endpoint else {
                (socket, state) = (-1, .over(.unknownName))
                return
            }
            socket = Socket.connected(to: endpoint, isBlocking: false) ?? -1
            state = socket >= 0 ? .connecting : .over(Attempt.outcome(errno))
        }

        deinit { if socket >= 0 { close(socket) } }

        static func outcome(_ code: Int32) -> Outcome { code == ECONNREFUSED ? .refused : .unreachable }
    }

    /// Where the answer came from.
    let place: InvitationCode.Place
    let answer: JoinAnswer

    init(_ code: InvitationCode, _ request: TrustRequest, signedBy key: SigningKeyPair) throws(Complaint) {
        let attempts = code.places.flatMap { place in
            JoinCall.endpoints(of: place).map { Attempt(place, $0) }
        }
        let deadline = monotonicMilliseconds() + 20_000
        // After it nobody is waited for who hasn't taken the connection.
        let patience = monotonicMilliseconds() + 5_000
        while monotonicMilliseconds() < deadline {
            var waited = attempts.filter { if case .over = $0.state { false } else { true } }
            if monotonicMilliseconds() > patience { waited.removeAll { $0.state == .connecting } }
            guard !waited.isEmpty else { break }
            var polls = waited.map {
                Poll.Source($0.socket, events: $0.state == .connecting ? POLLOUT : POLLIN)
            }
            Poll.wait(for: &polls, milliseconds: 100)
            for (attempt, found) in zip(waited, polls) where found.isReady {
                if let answer = JoinCall.advance(attempt, code, request, key) {
                    (place, self.answer) = (attempt.place, answer)
                    return
                }
            }
        }
        throw JoinCall.complaint(attempts, code)
    }

    /// Nil, once, for a name that nobody knows.
    private static func endpoints(of place: InvitationCode.Place) -> [Endpoint?] {
        guard case .name(let name, let port) = place else {
            if case .endpoint(let endpoint) = place { return [endpoint] }
            return []
        }
        let found = (try? ResolvedAddress.all(of: name, port: port))?.prefix(4).map(\.endpoint) ?? []
        return found.isEmpty ? [nil] : found
    }

    private static func advance(
        _ attempt: Attempt, _ code: InvitationCode, _ request: TrustRequest, _ key: SigningKeyPair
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
                // Who doesn't know the code gets no word.
                attempt.state = .over(.strange)
                return nil
            }
            if piece.isEmpty { return nil }
            let wasEstablished = attempt.session?.isEstablished == true
            let messages = try attempt.session?.receive(piece) ?? []
            if attempt.session?.isEstablished == true, !wasEstablished {
                let spec = JoinRequest(request: request.signed(by: key), time: WallTime.current())
                try attempt.session?.send(spec.encoded())
            }
            flush(attempt)
            return try messages.first.map { try JoinAnswer(canonical: $0) }
        } catch {
            attempt.state = .over(.strange)
            return nil
        }
    }

    /// What is sent is far less than a socket holds.
    private static func flush(_ attempt: Attempt) {
        _ = Socket.send(attempt.session?.takeOutput() ?? [], to: attempt.socket)
    }

    // MARK: Failure

    private static func complaint(_ attempts: [Attempt], _ code: InvitationCode) -> Complaint {
        let outcomes = attempts.map { attempt -> (Outcome, Attempt) in
            if case .over(let outcome) = attempt.state { return (outcome, attempt) }
            return (.silent, attempt)
        }
        guard let (outcome, attempt) = outcomes.max(by: { $0.0 < $1.0 }) else {
            return Complaint("the token names no address", fix: "make a new one: mesh invite")
        }
        let places = code.places.map(\.description).joined(separator: ", ")
        let port = attempt.place.port
        switch outcome {
        case .strange:
            return Complaint(
                "the host at \(attempt.place) doesn't know this token",
                fix:
                    "it was used, or is too old, or another host has that address now: make a new join token there by"
                    + " mesh invite")
        case .refused:
            return Complaint(
                "nothing listens at \(attempt.place)",
                fix:
                    "see mesh node status on the inviting host: once its node runs again, the token is good for"
                    + " the rest of its time; or a firewall refuses port \(port)/tcp on the way there")
        case .silent, .unreachable:
            return Complaint(
                "the inviting host doesn't answer at \(places)",
                fix:
                    "a firewall may be between: let port \(port)/tcp in on that host, and out on this one; or"
                    + " name an address that can be reached from here: mesh invite --address")
        case .unknownName:
            return Complaint(
                "nobody knows the name \(attempt.place)",
                fix: "see this host's /etc/resolv.conf, or have the"
                    + " token made with an address: mesh invite --address")
        }
    }
}
