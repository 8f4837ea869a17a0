// The HTTP server of the `mesh` command, used for images, metrics, the web page and the Docker API.
//
// Theory of operation
//
//   Each connection gets its own process, which answers one request and exits. So a slow client, a long stream or a crash
//   delays no other client, and a response's memory is freed on exit. These processes exit with the server.
//   They never parse the client's bytes themselves: see `SandboxedRequestParser`.

import Glibc
import Primitives
import SystemIO

package struct HTTPServer {
    package let listener: Int32
    package var connectionsMaximum: Int
    /// Whether a connection beyond the maximum is refused immediately. Otherwise it waits for its turn.
    package var refusesWhenFull: Bool
    /// The time without connections after which the server exits; nil for never.
    package var idleSeconds: Int?

    package init(
        listener: Int32, connectionsMaximum: Int = 32, refusesWhenFull: Bool = false, idleSeconds: Int? = nil
    ) {
        self.listener = listener
        self.connectionsMaximum = connectionsMaximum
        self.refusesWhenFull = refusesWhenFull
        self.idleSeconds = idleSeconds
    }

    /// How long a client of `serveRequests` may take to send the head of its request.
    private static let timeoutSeconds: Int = 5
    /// The limit on extra processes that only send a refusal.
    private static let refusalsMaximum = 8

    /// Serves HTTP requests until the process exits.
    ///
    /// - Parameter respond: returns the response, or nil if it has written to the connection itself.
    package func serveRequests<Request: SandboxParsableRequest>(_ respond: (Request, Int32) -> HTTPResponse?)
        -> Never
    {
        serveConnections { connection in HTTPServer.handleRequest(connection) { respond($0, connection) } }
    }

    /// Accepts connections, and forks a process for each.
    ///
    /// - Parameter answer: runs in the connection's own process.
    package func serveConnections(_ answer: (Int32) -> Void) -> Never {
        let server = getpid()
        let limit = connectionsMaximum + (refusesWhenFull ? HTTPServer.refusalsMaximum : 0)
        var children = 0
        while true {
            let timeout = children > 0 ? 1_000 : idleSeconds.map { $0 * 1_000 } ?? -1
            let outcome = Poll.wait(for: .input(listener), milliseconds: timeout)
            if outcome == .timedOut, children == 0 { exit(0) }
            // Reap exited children. At the limit, block until one exits.
            while children > 0, waitpid(-1, nil, children < limit ? WNOHANG : 0) > 0 { children -= 1 }
            guard outcome == .ready else { continue }
            guard let connection = Socket.acceptBlocking(from: listener) else {
                if errno == EMFILE || errno == ENFILE { usleep(10_000) }
                continue
            }
            let child: pid_t? = ChildProcess.fork(parentDeathSignal: SIGTERM) {
                close(listener)
                guard getppid() == server else { return 0 }
                if children < connectionsMaximum {
                    answer(connection)
                } else {
                    sendServiceUnavailable(connection)
                }
                return 0
            }
            if child != nil { children += 1 }
            close(connection)
        }
    }

    private func sendServiceUnavailable(_ connection: Int32) {
        HTTPServer.handleRequest(connection) { (_: HTTPRequest) in
            .text(.unavailable, "too many open connections (limit \(connectionsMaximum)); close a connection")
        }
    }

    private static func handleRequest<Request: SandboxParsableRequest>(
        _ connection: Int32, _ respond: (Request) -> HTTPResponse?
    ) {
        signal(SIGALRM, SIG_DFL)
        signal(SIGPIPE, SIG_IGN)
        let item: CBOR? = SandboxedRequestParser.parseHeadInSandbox(
            from: connection, maximumBytes: HTTPRequest.bytesMaximum, timeoutSeconds: timeoutSeconds
        ) { Request(parsing: $0)?.item ?? .null }
        guard let item else { return }
        Socket.setSendTimeout(milliseconds: 30_000, on: connection)
        let request: Request? = try? Request(item: item)
        let response =
            request.map(respond)
            ?? .text(.badRequest, "the request is not HTTP/1, or its headers exceed 64 KiB")
        if let response, FileBytes.write(response.encodedHead(isStream: false), to: connection),
            request?.method != "HEAD"
        {
            _ = FileBytes.write(response.body, to: connection)
        }
        // Drain the request body, because closing with unread data would reset the connection and discard the response.
        shutdown(connection, Int32(SHUT_WR))
        alarm(1)
        var rest = [UInt8](repeating: 0, count: 16_384)
        while recv(connection, &rest, rest.count, 0) > 0 {}
    }
}
