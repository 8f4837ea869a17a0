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
            let family = endpoint.address.isIPv4 ? AF_INET : AF_INET6
            let type = SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue | SOCK_NONBLOCK.rawValue
            let socket = Glibc.socket(family, Int32(type), 0)
            self.socket = socket
            let code = SocketName(endpoint).with { connect(socket, $0, $1) == 0 ? 0 : errno }
            state = code == 0 || code == EINPROGRESS ? .connecting : .over(Attempt.outcome(code))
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
                pollfd(fd: $0.socket, events: Int16($0.state == .connecting ? POLLOUT : POLLIN), revents: 0)
            }
            _ = poll(&polls, nfds_t(polls.count), 100)
            for (attempt, found) in zip(waited, polls) where found.revents != 0 {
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
        var spec = addrinfo()
        spec.ai_socktype = Int32(SOCK_STREAM.rawValue)
        var first: UnsafeMutablePointer<addrinfo>?
        guard getaddrinfo(name, "\(port)", &spec, &first) == 0 else { return [nil] }
        defer { freeaddrinfo(first) }
        var found: [Endpoint?] = []
        var next = first
        while let entry = next?.pointee, found.count < 4 {
            if let address = entry.ai_addr.flatMap({ IPAddress(name: $0) }) {
                found.append(Endpoint(address, port))
            }
            next = entry.ai_next
        }
        return found.isEmpty ? [nil] : found
    }

    private static func advance(
        _ attempt: Attempt, _ code: InvitationCode, _ request: TrustRequest, _ key: SigningKeyPair
    ) -> JoinAnswer? {
        do {
            if attempt.state == .connecting {
                var (error, size) = (Int32(0), socklen_t(MemoryLayout<Int32>.size))
                getsockopt(attempt.socket, SOL_SOCKET, SO_ERROR, &error, &size)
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
            var buffer = [UInt8](repeating: 0, count: 16_384)
            let count = recv(attempt.socket, &buffer, buffer.count, 0)
            if count < 0, errno == EAGAIN || errno == EINTR { return nil }
            guard count > 0 else {
                // Who doesn't know the code gets no word.
                attempt.state = .over(.strange)
                return nil
            }
            let wasEstablished = attempt.session?.isEstablished == true
            let messages = try attempt.session?.receive(Array(buffer[..<count])) ?? []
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
        let output = attempt.session?.takeOutput() ?? []
        guard !output.isEmpty else { return }
        _ = send(attempt.socket, output, output.count, Int32(MSG_NOSIGNAL))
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
