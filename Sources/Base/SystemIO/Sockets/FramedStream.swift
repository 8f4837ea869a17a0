// Reads and writes frames with a `LengthPrefix` on a blocking stream socket.
//
// The stream never reads beyond the end of a frame, so polling its descriptor for input waits for the next frame.

import Glibc
import Primitives

package struct FramedStream {
    package enum Failure: Error, Equatable {
        /// The connection was closed between two frames, or while sending.
        case closed
        /// The connection was closed in the middle of a frame.
        case truncated
        case timedOut
        case tooLong(LengthPrefix.TooLong)
    }

    /// The socket. The stream doesn't close it.
    package let descriptor: Int32
    /// A liveness check that is called after each second without input, except in a read with its own timeout. Three false
    /// results in a row end the wait early. The stream's timeout must be set.
    package var isPeerAlive: (() -> Bool)?

    package init(descriptor: Int32) { self.descriptor = descriptor }

    /// Sets the timeout for subsequent reads and writes.
    package func setTimeout(seconds: Int) {
        Socket.setTimeouts(milliseconds: seconds * 1_000, on: descriptor)
    }

    package func write(_ body: [UInt8]) throws(Failure) {
        guard Socket.send(LengthPrefix.frame(body), to: descriptor) else {
            throw errno == EAGAIN ? .timedOut : .closed
        }
    }

    /// Reads one frame, and returns its body.
    ///
    /// - Parameter milliseconds: a timeout for the whole frame, which replaces the stream's own timeout.
    package func read(atMost limit: Int, milliseconds: Int? = nil) throws(Failure) -> [UInt8] {
        let deadline = milliseconds.map { Poll.Deadline(milliseconds: $0) }
        let prefix = try read(LengthPrefix.byteCount, before: deadline)
        let length: Int
        do { length = try LengthPrefix.bodyLength(in: prefix, atMost: limit) ?? 0 } catch {
            throw .tooLong(error)
        }
        do { return try read(length, before: deadline) } catch { throw error == .closed ? .truncated : error }
    }

    /// Reads exactly `count` bytes that have no length prefix.
    package func readUnframed(_ count: Int) throws(Failure) -> [UInt8] { try read(count, before: nil) }

    private func read(_ count: Int, before deadline: Poll.Deadline?) throws(Failure) -> [UInt8] {
        var isLate = false
        let bytes = [UInt8](unsafeUninitializedCapacity: count) { buffer, filled in
            filled = 0
            while filled < count {
                isLate = !awaitInput(before: deadline)
                if isLate { return }
                let more = recv(descriptor, buffer.baseAddress! + filled, count - filled, 0)
                if more < 0, errno == EINTR { continue }
                isLate = more < 0 && errno == EAGAIN
                guard more > 0 else { return }
                filled += more
            }
        }
        guard bytes.count == count else { throw isLate ? .timedOut : bytes.isEmpty ? .closed : .truncated }
        return bytes
    }

    /// Waits for input if there is a deadline or a liveness check. Returns false if the wait times out or the peer is dead.
    private func awaitInput(before deadline: Poll.Deadline?) -> Bool {
        if let deadline {
            while case let left = deadline.millisecondsLeft, left > 0 {
                if Poll.wait(for: .input(descriptor), milliseconds: left) == .ready { return true }
            }
            return false
        }
        guard let isPeerAlive else { return true }
        var seconds = 0
        var misses = 0
        while Poll.wait(for: .input(descriptor), milliseconds: 1_000) == .timedOut {
            seconds += 1
            misses = isPeerAlive() ? 0 : misses + 1
            guard misses < 3, seconds < Socket.receiveTimeoutSeconds(of: descriptor) else { return false }
        }
        return true
    }
}
