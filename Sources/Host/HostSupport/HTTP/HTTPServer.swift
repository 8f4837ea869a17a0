// The command's one HTTP server: for images, metrics, the page and the Docker API.
//
// Theory of operation
//
//   Each connection has a process of its own, which answers one request and ends. So a slow client, a long stream or a crash
//   holds up nobody else, and the memory of an answer is given back with it. These processes end with the server.
//   They never parse the client's bytes themselves: see `ConfinedParser`.

import Glibc
import Primitives
import SystemIO

package struct HTTPServer {
    package let listener: Int32
    package var connectionsMaximum: Int
    /// Whether a connection beyond the maximum is refused at once. Otherwise it waits for its turn.
    package var refusesWhenFull: Bool
    /// The server ends once it has had no connection for so long; nil for never.
    package var idleSeconds: Int?

    package init(
        listener: Int32, connectionsMaximum: Int = 32, refusesWhenFull: Bool = false, idleSeconds: Int? = nil
    ) {
        self.listener = listener
        self.connectionsMaximum = connectionsMaximum
        self.refusesWhenFull = refusesWhenFull
        self.idleSeconds = idleSeconds
    }

    /// How long a client may take for its request.
    private static let timeoutSeconds: Int = 5
    /// The limit on extra processes that only send a refusal.
    private static let refusalsMaximum = 8

    /// - Parameter respond: returns nil where it has written to the connection itself.
    package func serveRequests<Request: ParsedRequest>(_ respond: (Request, Int32) -> HTTPResponse?) -> Never
    {
        serve { connection in HTTPServer.answer(connection) { respond($0, connection) } }
    }

    /// - Parameter answer: runs in the connection's own process.
    package func serve(_ answer: (Int32) -> Void) -> Never {
        let server = getpid()
        let limit = connectionsMaximum + (refusesWhenFull ? HTTPServer.refusalsMaximum : 0)
        var children = 0
        while true {
            let timeout = children > 0 ? 1_000 : idleSeconds.map { $0 * 1_000 } ?? -1
            let outcome = Poll.wait(for: .input(listener), milliseconds: timeout)
            if outcome == .timedOut, children == 0 { exit(0) }
            // Reap ended children. At the limit, block until one ends.
            while children > 0, waitpid(-1, nil, children < limit ? WNOHANG : 0) > 0 { children -= 1 }
            guard outcome == .ready else { continue }
            guard let connection = Socket.acceptBlocking(from: listener) else {
                if errno == EMFILE || errno == ENFILE { usleep(10_000) }
                continue
            }
            let child: pid_t? = ChildProcess.fork(parentDeathSignal: SIGTERM) {
                close(listener)
                guard getppid() == server else { return 0 }
                if children < connectionsMaximum { answer(connection) } else { refuse(connection) }
                return 0
            }
            if child != nil { children += 1 }
            close(connection)
        }
    }

    private func refuse(_ connection: Int32) {
        HTTPServer.answer(connection) { (_: HTTPRequest) in
            .text(.unavailable, "too many open connections (limit \(connectionsMaximum)); close a connection")
        }
    }

    private static func answer<Request: ParsedRequest>(
        _ connection: Int32, _ respond: (Request) -> HTTPResponse?
    ) {
        signal(SIGALRM, SIG_DFL)
        signal(SIGPIPE, SIG_IGN)
        let item: CBOR? = ConfinedParser.readHead(
            from: connection, atMost: HTTPRequest.bytesMaximum, seconds: timeoutSeconds
        ) { Request(parsing: $0)?.item ?? .null }
        guard let item else { return }
        Socket.setSendTimeout(milliseconds: 30_000, on: connection)
        let request: Request? = try? Request(item: item)
        let response =
            request.map(respond)
            ?? .text(.badRequest, "the request is not HTTP/1, or its headers exceed 64 KiB")
        if let response, FileBytes.write(response.head(isStream: false), to: connection),
            request?.method != "HEAD"
        {
            _ = FileBytes.write(response.body, to: connection)
        }
        // A body that is left unread would reset the connection, and the answer with it.
        shutdown(connection, Int32(SHUT_WR))
        alarm(1)
        var rest = [UInt8](repeating: 0, count: 16_384)
        while recv(connection, &rest, rest.count, 0) > 0 {}
    }
}
