// Either end of the stream socket between the sidecar and a child process, such as its state store.
//
// Theory of operation
//
//   A frame consists of a 4-byte little-endian length, a kind byte, and fields that each have a 4-byte length prefix. Empty
//   frames are ignored. The frames of one event loop iteration are normally sent in one write. A descriptor never arrives later
//   than its frame, so the receiver can consume descriptors in order.

import CLinuxShims
import Glibc
import Primitives
import SidecarProtocol
import SystemIO

/// A framed message channel to or from a child process. Sending and receiving may happen concurrently on two threads.
final class ChildProcessChannel {
    struct Frame: Equatable {
        var kind: UInt8
        var fields: [[UInt8]]

        init(_ kind: UInt8, _ fields: [[UInt8]] = []) {
            self.kind = kind
            self.fields = fields
        }
    }

    enum ReadResult { case some, more, nothing, end }
    /// The error thrown when the other end sends an invalid frame.
    struct MalformedFrameError: Error {}

    let descriptor: Int32
    /// Whether any data has been received on this channel.
    private(set) var hasReceived = false
    private var output = ChunkedSendQueue()
    private(set) var leaving: [Int32] = []
    private var input: [UInt8] = []
    private var start = 0
    private var arrived: [Int32] = []
    private let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: 128 << 10, alignment: 16)

    /// Creates a channel that takes ownership of the socket `descriptor`.
    init(descriptor: Int32) {
        self.descriptor = descriptor
        Socket.set(.sendBuffer, to: 1 << 20, on: descriptor)
        _ = fcntl(descriptor, F_SETFL, O_RDWR | O_NONBLOCK)
    }

    deinit {
        for other in leaving + arrived + [descriptor] { close(other) }
        buffer.deallocate()
    }

    // MARK: Sending

    var unsentBytes: Int { output.count }

    /// Queues a frame. `descriptor`, unless it is -1, is sent with it and then closed.
    func enqueue(_ frame: Frame, descriptor: Int32 = -1) {
        if descriptor >= 0 { leaving.append(descriptor) }
        enqueueLengthPrefix(frame.fields.reduce(1) { $0 + 4 + $1.count })
        withUnsafeBytes(of: frame.kind) { output.append($0) }
        for field in frame.fields {
            enqueueLengthPrefix(field.count)
            field.withUnsafeBytes { output.append($0) }
        }
    }

    private func enqueueLengthPrefix(_ length: Int) {
        withUnsafeBytes(of: UInt32(length).littleEndian) { output.append($0) }
    }

    /// Sends as much queued data as the socket accepts. Returns false if the rest must wait until the socket is writable.
    func flush() -> Bool {
        while !output.isEmpty {
            let count = min(leaving.count, Int(MESH_DESCRIPTORS_MAXIMUM))
            let isLast = count == leaving.count
            let sent = output.send { [descriptor, leaving] in
                mesh_send(descriptor, $0.baseAddress, isLast ? $0.count : 1, leaving, count)
            }
            if sent < 0, [EAGAIN, ENOBUFS, ETOOMANYREFS].contains(errno) { return false }
            // Discard the output, because the other end has closed. `readAvailable` reports that.
            if sent < 0 { output = ChunkedSendQueue() }
            for other in leaving.prefix(count) { close(other) }
            leaving.removeFirst(count)
        }
        return true
    }

    /// Waits for the poll(2) `events`, and returns false on timeout. A timeout of -1 waits indefinitely.
    func wait(for events: Int32, milliseconds: Int32 = -1) -> Bool {
        while true {
            let outcome = Poll.wait(
                for: Poll.Source(descriptor, events: events), milliseconds: Int(milliseconds))
            if outcome != .interrupted { return outcome != .timedOut }
        }
    }

    // MARK: Receiving

    /// Performs one read from the socket. Call `nextFrame` afterwards to get the frames.
    func readAvailable() -> ReadResult {
        input.removeSubrange(..<start)
        start = 0
        var size = 0
        withUnsafeTemporaryAllocation(of: Int32.self, capacity: Int(MESH_DESCRIPTORS_MAXIMUM)) { found in
            var count = 0
            var sender = pid_t(0)
            size = mesh_receive(
                descriptor, buffer.baseAddress, buffer.count, found.baseAddress, found.count, &count, &sender)
            if size < 0, errno != EAGAIN { size = 0 }
            if count > 0 { arrived += found[..<count] }
        }
        guard size > 0 else { return size < 0 ? .nothing : .end }
        hasReceived = true
        input.append(contentsOf: UnsafeRawBufferPointer(rebasing: buffer[..<size]))
        return size == buffer.count ? .more : .some
    }

    func nextFrame() throws(MalformedFrameError) -> Frame? {
        guard arrived.count <= Limits.childChannelDescriptorsMaximum else { throw MalformedFrameError() }
        while input.count - start >= 4 {
            let count = readLengthPrefix(at: start)
            guard count <= Limits.childChannelFrameMaximum else { throw MalformedFrameError() }
            let end = start + 4 + count
            guard end <= input.count else { break }
            defer { start = end }
            guard count > 0 else { continue }
            var frame = Frame(input[start + 4])
            var at = start + 5
            while at < end {
                guard at + 4 <= end, readLengthPrefix(at: at) <= end - at - 4, frame.fields.count < 32 else {
                    throw MalformedFrameError()
                }
                let next = at + 4 + readLengthPrefix(at: at)
                frame.fields.append(Array(input[at + 4..<next]))
                at = next
            }
            return frame
        }
        return nil
    }

    private func readLengthPrefix(at offset: Int) -> Int {
        input.withUnsafeBytes {
            Int(UInt32(littleEndian: $0.loadUnaligned(fromByteOffset: offset, as: UInt32.self)))
        }
    }

    /// Removes and returns the oldest received descriptor, or nil if there is none. The code that takes the descriptor must close it.
    func takeDescriptor() -> Int32? { arrived.isEmpty ? nil : arrived.removeFirst() }
}

extension Limits {
    /// The maximum size of a `ChildProcessChannel` frame. The largest frames carry published messages.
    static let childChannelFrameMaximum = channelMessageBytesMaximum + (64 << 10)
    /// The maximum number of descriptors queued for the child process, at either end of a `ChildProcessChannel`.
    static let childChannelDescriptorsMaximum = 4096
}
