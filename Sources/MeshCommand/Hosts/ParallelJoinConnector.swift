// Sends a request to join a domain to several addresses in parallel, and returns the answers as they arrive.

import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO

struct ParallelJoinConnector {
    /// The token secret that authenticates a connection for joining, and the request to send over that connection.
    struct Handshake {
        let secret: InvitationSecret
        let request: () -> [UInt8]
    }

    struct JoinCandidate {
        let address: JoinToken.Address
        /// The secrets and requests to try at this address, in order. If the host doesn't recognize one, the next is tried.
        let handshakes: [Handshake]
    }

    private enum State: Equatable {
        case connecting
        case talking
        case over(FailureReason)
    }

    /// The reason why a connection attempt failed. If attempts fail for different reasons, the case that is listed last is reported.
    private enum FailureReason: Int, Comparable {
        case unknownName, unreachable, silent, refused, strange
        static func < (left: FailureReason, right: FailureReason) -> Bool { left.rawValue < right.rawValue }
    }

    private final class JoinConnectionAttempt {
        let target: JoinCandidate
        let endpoint: Endpoint?
        let socket: Int32
        let startedAt: Int = MonotonicTime.millisecondsExcludingSuspend()
        var state: State
        var session: JoinSession?

        init(_ target: JoinCandidate, _ endpoint: Endpoint?) {
            self.target = target
            self.endpoint = endpoint
            guard let endpoint else {
                socket = -1
                state = .over(.unknownName)
                return
            }
            socket = Socket.makeConnected(to: endpoint, isBlocking: false) ?? -1
            state = socket >= 0 ? .connecting : .over(JoinConnectionAttempt.failureReason(forErrno: errno))
        }

        deinit { if socket >= 0 { close(socket) } }

        var address: JoinToken.Address { target.address }

        func isPending(at now: Int) -> Bool {
            state == .connecting && now - startedAt < 5_000 || state == .talking && now - startedAt < 20_000
        }

        static func failureReason(forErrno code: Int32) -> FailureReason {
            code == ECONNREFUSED ? .refused : .unreachable
        }
    }

    private var waiting: ArraySlice<JoinCandidate>
    private let interval: Int
    private var nextStart: Int = 0
    private var attempts: [JoinConnectionAttempt] = []
    /// The endpoint from which the latest answer came.
    private(set) var answeringEndpoint: Endpoint?

    /// - Parameter interval: the delay in milliseconds before the next address is also dialled.
    init(_ targets: [JoinCandidate], interval: Int = 0) {
        waiting = targets[...]
        self.interval = interval
    }

    /// Waits for the next answer. Returns nil once every address has answered, failed or timed out.
    mutating func waitForNextAnswer() -> (
        address: JoinToken.Address, secret: InvitationSecret, message: [UInt8]
    )? {
        while true {
            let now: Int = MonotonicTime.millisecondsExcludingSuspend()
            let pending: [JoinConnectionAttempt] = attempts.filter { $0.isPending(at: now) }
            if pending.isEmpty || now >= nextStart, let target = waiting.popFirst() {
                attempts += Self.endpoints(of: target.address).map { JoinConnectionAttempt(target, $0) }
                nextStart = now + interval
                continue
            }
            guard !pending.isEmpty else { return nil }
            var polls = pending.map {
                Poll.Source($0.socket, events: $0.state == .connecting ? POLLOUT : POLLIN)
            }
            Poll.wait(for: &polls, milliseconds: 50)
            for (attempt, found) in zip(pending, polls) where found.isReady {
                if let message = Self.advanceHandshake(attempt) {
                    attempt.state = .over(.strange)
                    answeringEndpoint = attempt.endpoint
                    return (attempt.address, attempt.target.handshakes[0].secret, message)
                }
                if attempt.state == .over(.strange), attempt.target.handshakes.count > 1 {
                    let next = JoinCandidate(
                        address: attempt.address, handshakes: Array(attempt.target.handshakes.dropFirst()))
                    attempts.append(JoinConnectionAttempt(next, attempt.endpoint))
                }
            }
        }
    }

    /// Resolves an address to endpoints. Returns `[nil]` if its name doesn't resolve.
    static func endpoints(of address: JoinToken.Address) -> [Endpoint?] {
        guard case .name(let name, let port) = address else {
            if case .endpoint(let endpoint) = address { return [endpoint] }
            return []
        }
        let found = (try? ResolvedAddress.resolveAll(of: name, port: port))?.prefix(4).map(\.endpoint) ?? []
        return found.isEmpty ? [nil] : found
    }

    private static func advanceHandshake(_ attempt: JoinConnectionAttempt) -> [UInt8]? {
        let handshake: Handshake = attempt.target.handshakes[0]
        do {
            if attempt.state == .connecting {
                let error = Socket.pendingError(of: attempt.socket)
                guard error == 0 else {
                    attempt.state = .over(JoinConnectionAttempt.failureReason(forErrno: error))
                    return nil
                }
                let ephemeral = X25519KeyPair(secret: try KeyFiles.randomKey())
                attempt.session = try JoinSession(joiningBy: handshake.secret, ephemeral: ephemeral)
                attempt.state = .talking
                sendPendingOutput(attempt)
                return nil
            }
            guard let piece = Socket.receive(from: attempt.socket, atMost: 16_384) else {
                // Treat a closed connection as an unknown token, because a host closes the connection without an answer if the
                // join token is wrong.
                attempt.state = .over(.strange)
                return nil
            }
            if piece.isEmpty { return nil }
            let wasEstablished = attempt.session?.isEstablished == true
            let messages = try attempt.session?.receive(piece) ?? []
            if attempt.session?.isEstablished == true, !wasEstablished {
                try attempt.session?.send(handshake.request())
            }
            sendPendingOutput(attempt)
            return messages.first
        } catch {
            attempt.state = .over(.strange)
            return nil
        }
    }

    /// Sends the session's pending output. Partial writes aren't handled, because the output is far smaller than a socket's buffer.
    private static func sendPendingOutput(_ attempt: JoinConnectionAttempt) {
        _ = Socket.send(attempt.session?.takeOutput() ?? [], to: attempt.socket)
    }

    // MARK: Error reporting

    private static let natAdvice: String =
        "if both pools are behind NAT, one of them needs a forwarded port and advertise in node.yaml, or a public host"

    /// Explains why no address has answered.
    func connectionError(for purpose: JoinTokenPurpose) -> CommandError {
        let outcomes = attempts.map { attempt -> (FailureReason, JoinConnectionAttempt) in
            if case .over(let outcome) = attempt.state { return (outcome, attempt) }
            return (.silent, attempt)
        }
        guard let (outcome, attempt) = outcomes.max(by: { $0.0 < $1.0 }) else {
            return CommandError("the token contains no address", fix: "create a new token with mesh invite")
        }
        var seen: Set<JoinToken.Address> = []
        let addresses: String = attempts.map(\.address).filter { seen.insert($0).inserted }.map(\.description)
            .joined(separator: ", ")
        let port = attempt.address.port
        let isForGuests: Bool = purpose == .guests
        switch outcome {
        case .strange where purpose == .pools:
            return CommandError(
                "the host at \(attempt.address) doesn't know this token",
                fix: "a token works once, and only while mesh pool invite waits; run that command again"
                    + (attempt.endpoint?.address.isInternal == true
                        ? "; if that pool is in another network, this address leads to the wrong machine; "
                            + Self.natAdvice : ""))
        case _ where purpose == .pools:
            return CommandError(
                outcome == .unknownName
                    ? "cannot resolve \(attempt.address)"
                    : "the other pool is not responding at \(addresses)",
                fix:
                    "allow or forward port \(port)/tcp there, and pass its public address to mesh pool invite --address; "
                    + Self.natAdvice)
        case .strange where isForGuests:
            return CommandError(
                "the host at \(attempt.address) doesn't know this token",
                fix: "check mesh invite --list on that host, or create a new token with mesh invite --guests")
        case .strange:
            return CommandError(
                "the host at \(attempt.address) doesn't know this token",
                fix: "the token was already used or has expired, or another host now has that address: "
                    + "create a new join token with mesh invite")
        case .refused where isForGuests, .silent where isForGuests, .unreachable where isForGuests:
            return CommandError(
                "no host is responding at \(addresses)",
                fix:
                    "check that firewalls allow port \(port)/tcp; if the hosts have other addresses now, create a "
                    + "new token with mesh invite --guests")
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
