// Frames with a `LengthPrefix` on a stream socket that blocks.
//
// The stream reads no byte beyond a frame, so a wait for its descriptor's input is a wait for the next frame.

import Glibc
import Primitives

package struct FramedStream {
    package enum Failure: Error, Equatable {
        /// The connection has ended between two frames, or while sending.
        case closed
        /// The connection has ended inside a frame.
        case truncated
        case timedOut
        case tooLong(LengthPrefix.TooLong)
    }

    /// The stream's user closes it.
    package let descriptor: Int32
    /// Asked after each second without a byte. Three times false in a row ends the wait before the timeout does.
    package var isPeerAlive: (() -> Bool)?

    package init(descriptor: Int32) { self.descriptor = descriptor }

    /// How long the peer may be silent from now on.
    package func setTimeout(seconds: Int) {
        Socket.setTimeouts(milliseconds: seconds * 1_000, on: descriptor)
    }

    package func write(_ body: [UInt8]) throws(Failure) {
        guard Socket.send(LengthPrefix.frame(body), to: descriptor) else {
            throw errno == EAGAIN ? .timedOut : .closed
        }
    }

    /// - Parameter milliseconds: for the whole frame, in place of the stream's timeout.
    package func read(atMost limit: Int, milliseconds: Int? = nil) throws(Failure) -> [UInt8] {
        let deadline = milliseconds.map { Poll.Deadline(milliseconds: $0) }
        let prefix = try read(LengthPrefix.byteCount, before: deadline)
        let length: Int
        do { length = try LengthPrefix.bodyLength(in: prefix, atMost: limit) ?? 0 } catch {
            throw .tooLong(error)
        }
        do { return try read(length, before: deadline) } catch { throw error == .closed ? .truncated : error }
    }

    /// Exactly that many bytes, without a prefix.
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

    /// False once the peer is gone or the time is over.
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
