// The socket for requests from `mesh`. Only the runner's own user and root are served.

import Glibc
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

enum RunnerSocket {
    /// The caller holds the runner's lock: an existing socket belongs to a dead runner.
    static func listen(at path: String) throws(RunnerFailure) -> Int32 {
        unlink(path)
        guard let socket = Socket.listening(at: path, backlog: 64, isBlocking: false) else {
            throw RunnerFailure("cannot listen on \(path)", code: errno)
        }
        return socket
    }

    /// Whether somebody listens there.
    static func answers(at path: String) -> Bool { server(at: path) != nil }

    /// The process that listens there; nil where none does.
    static func server(at path: String) -> pid_t? {
        guard let socket = Socket.connected(to: path, isBlocking: false) else { return nil }
        defer { close(socket) }
        return Socket.peer(of: socket)?.process ?? 0
    }
}

/// A client's connection. Requests may come in pieces; answers are short compared with a socket's buffer.
struct ClientConnection {
    let socket: Int32
    /// The requests of a batch that isn't committed yet.
    var staged: [RunnerRequest] = []
    private var incoming: [UInt8] = []

    /// Nil if no client is waiting, or the client isn't permitted.
    static func accept(from listener: Int32) -> ClientConnection? {
        guard let (socket, _) = Socket.accept(from: listener) else { return nil }
        guard Socket.peerIsOwnUserOrRoot(socket) else {
            close(socket)
            return nil
        }
        return ClientConnection(socket: socket)
    }

    private init(socket: Int32) { self.socket = socket }

    /// The requests that have come; nil where the client has gone, or doesn't speak the protocol.
    mutating func requests() -> [RunnerRequest]? {
        while true {
            guard let piece = Socket.receive(from: socket) else { return nil }
            if piece.isEmpty { break }
            incoming += piece
            // A backlog is read in several turns. A frame that is too long is refused below.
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

    /// False if the client doesn't take the answer. A stalled client blocks the runner for a second at most.
    func send(_ answer: RunnerAnswer) -> Bool { send([answer], waiting: 1_000) }

    func send(_ answers: [RunnerAnswer], waiting milliseconds: Int) -> Bool {
        answers.isEmpty
            || Socket.send(
                answers.flatMap { LengthPrefix.frame($0.encoded()) }, to: socket, waiting: milliseconds)
    }

    /// Whether the client has read most of what it was sent.
    var hasRoom: Bool {
        Poll.events(of: Poll.Source(socket, events: POLLOUT)) != 0
    }
}
