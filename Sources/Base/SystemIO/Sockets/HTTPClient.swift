// HTTP/1.1 for processes without an event loop: one request on each connection.

import Glibc
import Primitives

package enum HTTPClient {
    /// A request, and as much of its response as has arrived.
    package struct PendingHTTPRequest {
        package let socket: Int32
        package private(set) var received: [UInt8] = []
        /// Whether the server has closed the connection, or reading from it has failed.
        package private(set) var hasEnded = false
        /// The errno if the request couldn't be sent completely; otherwise nil.
        package private(set) var sendFailure: Int32?
        private var unsent: ArraySlice<UInt8>

        /// Creates a call that hasn't sent anything yet.
        ///
        /// - Parameter socket: a connected socket. The call doesn't close it, so the rest of a long body can be read from it
        ///   afterwards.
        package init(_ request: [UInt8], on socket: Int32) {
            self.socket = socket
            unsent = request[...]
        }

        fileprivate var pollSource: Poll.Source {
            Poll.Source(socket, events: unsent.isEmpty ? POLLIN : POLLIN | POLLOUT)
        }

        fileprivate mutating func sendAndReceive(_ buffer: inout [UInt8]) {
            if !unsent.isEmpty { send() }
            let count = recv(socket, &buffer, buffer.count, Int32(MSG_DONTWAIT))
            if count > 0 {
                received += buffer[..<count]
            } else {
                hasEnded = count == 0 || errno != EAGAIN && errno != EINTR
            }
        }

        private mutating func send() {
            let count = unsent.withUnsafeBytes {
                Glibc.send(socket, $0.baseAddress, $0.count, Int32(MSG_NOSIGNAL) | Int32(MSG_DONTWAIT))
            }
            if count >= 0 {
                unsent = unsent.dropFirst(count)
            } else if errno != EAGAIN, errno != EINTR {
                // Stop sending but keep reading, because a server may reject the request early and close, and its response is
                // still needed.
                sendFailure = errno
                unsent = []
            }
        }
    }

    /// Performs all calls concurrently with one shared timeout, so that a hanging server doesn't block the other responses.
    ///
    /// - Parameters:
    ///   - calls: each continues until its server closes, the timeout expires, or `isEnough` returns true.
    ///   - milliseconds: nil for no timeout.
    ///   - isEnough: returns whether the bytes received so far suffice. It must also enforce a size limit.
    package static func performConcurrently(
        _ calls: [PendingHTTPRequest], milliseconds: Int?, until isEnough: ([UInt8]) -> Bool
    ) -> [PendingHTTPRequest] {
        let deadline = milliseconds.map { Poll.Deadline(milliseconds: $0) }
        var calls = calls
        var open = Array(calls.indices)
        var buffer = [UInt8](repeating: 0, count: 65_536)
        while !open.isEmpty, case let left = deadline?.millisecondsLeft ?? -1, left != 0 {
            var sources = open.map { calls[$0].pollSource }
            guard Poll.wait(for: &sources, milliseconds: left) != .failed else { break }
            open = zip(open, sources).compactMap { index, source in
                guard source.isReady else { return index }
                calls[index].sendAndReceive(&buffer)
                return calls[index].hasEnded || isEnough(calls[index].received) ? nil : index
            }
        }
        return calls
    }

    package static func sendRequest(
        _ request: [UInt8], on socket: Int32, milliseconds: Int?, until isEnough: ([UInt8]) -> Bool
    ) -> PendingHTTPRequest {
        performConcurrently(
            [PendingHTTPRequest(request, on: socket)], milliseconds: milliseconds, until: isEnough)[0]
    }
}

extension HTTPMessageHead {
    /// Reads a request's head from a blocking socket. Returns nil if the connection closes or times out first, or more than
    /// `limit` bytes arrive without an empty line.
    package static func read(from socket: Int32, atMost limit: Int) -> Parts? {
        var bytes: [UInt8] = []
        while bytes.count <= limit, let piece = Socket.receive(from: socket, atMost: 4_096), !piece.isEmpty {
            bytes += piece
            if let parts = splitAtEmptyLine(bytes, alreadyScanned: bytes.count - piece.count) { return parts }
        }
        return nil
    }
}
