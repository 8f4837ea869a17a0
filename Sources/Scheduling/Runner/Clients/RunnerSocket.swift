// The socket for requests from `mesh`. Only the runner's own user and root are served.

import Glibc
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

enum RunnerSocket {
    /// Listens at `path`, replacing any existing socket. The runner's lock must be held, so that such a socket can only be from a
    /// dead runner.
    static func listen(at path: String) throws(RunnerFailure) -> Int32 {
        unlink(path)
        guard let socket = Socket.makeListening(at: path, backlog: 64, isBlocking: false) else {
            throw RunnerFailure("cannot listen on \(path)", code: errno)
        }
        return socket
    }

    /// Returns whether a process is listening at `path`.
    static func isListening(at path: String) -> Bool { listeningProcess(at: path) != nil }

    /// Returns the ID of the process that listens at `path`, or 0 if the ID is unknown. Returns nil if no connection can be made.
    static func listeningProcess(at path: String) -> pid_t? {
        guard let socket = Socket.makeConnected(to: path, isBlocking: false) else { return nil }
        defer { close(socket) }
        return Socket.peerCredentials(of: socket)?.process ?? 0
    }
}

/// A client's connection to the runner. Requests may arrive in fragments. Each response is sent whole before the runner continues.
struct RunnerClientConnection {
    let socket: Int32
    /// The deployment requests that the client has sent, which take effect when it sends `commit`.
    var staged: [RunnerRequest] = []
    private var incoming: [UInt8] = []

    /// Accepts a connection. Returns nil if no client is waiting, or the client isn't permitted.
    static func accept(from listener: Int32) -> RunnerClientConnection? {
        guard let (socket, _) = Socket.accept(from: listener) else { return nil }
        guard Socket.peerIsOwnUserOrRoot(socket) else {
            close(socket)
            return nil
        }
        return RunnerClientConnection(socket: socket)
    }

    private init(socket: Int32) { self.socket = socket }

    /// Returns the complete requests received so far, or nil if the client has disconnected or violated the protocol.
    mutating func readCompleteRequests() -> [RunnerRequest]? {
        while true {
            guard let piece = Socket.receive(from: socket) else { return nil }
            if piece.isEmpty { break }
            incoming += piece
            // Limit the bytes read per call; the rest of a backlog is read later. An oversized frame is rejected below.
            if incoming.count > Limits.runnerFrameBytesMaximum + LengthPrefix.byteCount { break }
        }
        var requests: [RunnerRequest] = []
        do {
            while let body = try LengthPrefix.takeFrame(
                from: &incoming, atMost: Limits.runnerFrameBytesMaximum)
            {
                requests.append(try RunnerRequest(canonical: body))
            }
        } catch { return nil }
        return requests
    }

    /// Sends a response, and returns false if the client doesn't accept it. The runner gives up once the client has stalled for a
    /// second.
    func send(_ answer: RunnerResponse) -> Bool { send([answer], waiting: 1_000) }

    func send(_ answers: [RunnerResponse], waiting milliseconds: Int) -> Bool {
        answers.isEmpty
            || Socket.send(
                answers.flatMap { LengthPrefix.frame($0.encoded()) }, to: socket, waiting: milliseconds)
    }

    /// Whether the socket is writable, which means that the client has read most of what was sent.
    var isWritable: Bool {
        Poll.pendingEvents(of: Poll.Source(socket, events: POLLOUT)) != 0
    }
}
