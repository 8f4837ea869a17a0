// Either end of the stream socket between the sidecar and its state process.
//
// Theory of operation
//
//   A frame is 4 bytes of length, little-endian, a kind, and fields, each behind 4 bytes of length. An empty frame means
//   nothing. The frames of one turn leave in one write. A descriptor never arrives later than its frame, so the receiver
//   takes descriptors in their order.

import CLinuxShims
import Glibc
import Primitives
import SidecarProtocol
import SystemIO

/// A thread may send while another receives.
final class ChildChannel {
    struct Frame: Equatable {
        var kind: UInt8
        var fields: [[UInt8]]

        init(_ kind: UInt8, _ fields: [[UInt8]] = []) {
            self.kind = kind
            self.fields = fields
        }
    }

    enum Input { case some, more, nothing, end }
    /// The other end has sent bytes that are no frame.
    struct Malformed: Error {}

    let descriptor: Int32
    /// Whether a byte has ever arrived.
    private(set) var hasReceived = false
    private var output = OutputQueue()
    private(set) var leaving: [Int32] = []
    private var input: [UInt8] = []
    private var start = 0
    private var arrived: [Int32] = []
    private let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: 128 << 10, alignment: 16)

    /// - Parameter descriptor: belongs to the channel from here on.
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

    /// - Parameter descriptor: is closed once it is sent; -1 for none.
    func add(_ frame: Frame, descriptor: Int32 = -1) {
        if descriptor >= 0 { leaving.append(descriptor) }
        add(length: frame.fields.reduce(1) { $0 + 4 + $1.count })
        withUnsafeBytes(of: frame.kind) { output.append($0) }
        for field in frame.fields {
            add(length: field.count)
            field.withUnsafeBytes { output.append($0) }
        }
    }

    private func add(length: Int) { withUnsafeBytes(of: UInt32(length).littleEndian) { output.append($0) } }

    /// Sends as much as the socket takes. False: the rest waits for room.
    func flush() -> Bool {
        while !output.isEmpty {
            let count = min(leaving.count, Int(MESH_DESCRIPTORS_MAXIMUM))
            let isLast = count == leaving.count
            let sent = output.send { [descriptor, leaving] in
                mesh_send(descriptor, $0.baseAddress, isLast ? $0.count : 1, leaving, count)
            }
            if sent < 0, [EAGAIN, ENOBUFS, ETOOMANYREFS].contains(errno) { return false }
            // The other end is gone, as `fill` will say.
            if sent < 0 { output = OutputQueue() }
            for other in leaving.prefix(count) { close(other) }
            leaving.removeFirst(count)
        }
        return true
    }

    /// Waits for bits of POLL…; -1 milliseconds mean no limit. False: the time has passed.
    func wait(for events: Int32, milliseconds: Int32 = -1) -> Bool {
        while true {
            let outcome = Poll.wait(
                for: Poll.Source(descriptor, events: events), milliseconds: Int(milliseconds))
            if outcome != .interrupted { return outcome != .timedOut }
        }
    }

    // MARK: Receiving

    /// Reads once. `next` gives the frames.
    func fill() -> Input {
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

    func next() throws(Malformed) -> Frame? {
        guard arrived.count <= Limits.childChannelDescriptorsMaximum else { throw Malformed() }
        while input.count - start >= 4 {
            let count = length(at: start)
            guard count <= Limits.childChannelFrameMaximum else { throw Malformed() }
            let end = start + 4 + count
            guard end <= input.count else { break }
            defer { start = end }
            guard count > 0 else { continue }
            var frame = Frame(input[start + 4])
            var at = start + 5
            while at < end {
                guard at + 4 <= end, length(at: at) <= end - at - 4, frame.fields.count < 32 else {
                    throw Malformed()
                }
                let next = at + 4 + length(at: at)
                frame.fields.append(Array(input[at + 4..<next]))
                at = next
            }
            return frame
        }
        return nil
    }

    private func length(at offset: Int) -> Int {
        input.withUnsafeBytes {
            Int(UInt32(littleEndian: $0.loadUnaligned(fromByteOffset: offset, as: UInt32.self)))
        }
    }

    /// The descriptor of the last frame, which the caller closes.
    func takeDescriptor() -> Int32? { arrived.isEmpty ? nil : arrived.removeFirst() }
}

extension Limits {
    /// Bytes of one frame on the channel. A published message is the largest.
    static let childChannelFrameMaximum = channelMessageBytesMaximum + (64 << 10)
    /// Descriptors on their way to the child, at either end.
    static let childChannelDescriptorsMaximum = 4096
}
