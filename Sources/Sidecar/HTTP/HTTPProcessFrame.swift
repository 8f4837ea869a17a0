import NIOCore
import Primitives
import SidecarProtocol

/// A frame between the sidecar and its HTTP process. A frame consists of a kind, a stream ID and a number. For `message` and
/// `data`, the number is the length of the payload that follows.
///
/// Each stream represents one connection, and closes after a reset or after an end frame in both directions. Streams opened by
/// the sidecar have odd IDs.
enum HTTPProcessFrame {
    /// An encoded `HTTPProcessCommand` or `HTTPProcessToSidecarMessage`.
    case message([UInt8])
    /// Stream data. The buffer is valid only during the call that receives the frame.
    case data(UInt32, UnsafeRawBufferPointer)
    /// Flow-control credit: the receiver has forwarded this many bytes of the stream.
    case credit(UInt32, Int)
    case end(UInt32)
    /// Resets the stream. Buffered data is dropped, unless the reason's `allowsDelivery` is true.
    case reset(UInt32, CloseReason)

    struct MalformedFrameError: Error {}

    private static let headerBytes: Int = 9

    func write(to output: inout ByteBuffer) {
        // Write the header and payload in a single buffer access, because each access has a noticeable cost.
        func appendFrame(
            _ kind: UInt8, _ stream: UInt32, _ number: Int, _ bytes: UnsafeRawBufferPointer? = nil
        ) {
            let size: Int = Self.headerBytes + (bytes?.count ?? 0)
            output.writeWithUnsafeMutableBytes(minimumWritableBytes: size) { room in
                room[0] = kind
                room.storeBytes(of: stream.bigEndian, toByteOffset: 1, as: UInt32.self)
                room.storeBytes(of: UInt32(number).bigEndian, toByteOffset: 5, as: UInt32.self)
                if let bytes {
                    UnsafeMutableRawBufferPointer(rebasing: room[Self.headerBytes...]).copyMemory(from: bytes)
                }
                return size
            }
        }
        switch self {
        case .message(let bytes): bytes.withUnsafeBytes { appendFrame(0, 0, $0.count, $0) }
        case .data(let stream, let bytes): appendFrame(1, stream, bytes.count, bytes)
        case .credit(let stream, let count): appendFrame(2, stream, count)
        case .end(let stream): appendFrame(3, stream, 0)
        case .reset(let stream, let reason): appendFrame(4, stream, Int(reason.rawValue))
        }
    }

    /// Consumes and returns the next frame, or returns nil if it is incomplete.
    static func read(from input: inout UnsafeRawBufferPointer) throws(MalformedFrameError)
        -> HTTPProcessFrame?
    {
        guard input.count >= headerBytes else { return nil }
        let kind: UInt8 = input[0]
        let stream = UInt32(bigEndian: input.loadUnaligned(fromByteOffset: 1, as: UInt32.self))
        let number = Int(UInt32(bigEndian: input.loadUnaligned(fromByteOffset: 5, as: UInt32.self)))
        guard kind <= 4, number <= Limits.httpFrameBytesMaximum else { throw MalformedFrameError() }
        let end: Int = headerBytes + (kind <= 1 ? number : 0)
        guard end <= input.count else { return nil }
        let bytes = UnsafeRawBufferPointer(rebasing: input[headerBytes..<end])
        input = UnsafeRawBufferPointer(rebasing: input[end...])
        switch kind {
        case 0: return .message(Array(bytes))
        case 1: return .data(stream, bytes)
        case 2: return .credit(stream, number)
        case 3: return .end(stream)
        default:
            guard let reason = UInt8(exactly: number).flatMap(CloseReason.init) else {
                throw MalformedFrameError()
            }
            return .reset(stream, reason)
        }
    }
}

protocol HTTPFrameSink: AnyObject {
    func send(_ frame: HTTPProcessFrame)
}

extension ByteBuffer {
    /// Discards the bytes that have been read. An empty buffer also releases excess capacity, because most connections are idle.
    mutating func discardReadBytesAndShrink(maximumIdleCapacity capacityMaximum: Int = 4_096) {
        if readableBytes > 0 {
            if readerIndex > readableBytes { discardReadBytes() }
        } else if capacity > capacityMaximum {
            self = ByteBuffer()
        } else if writerIndex > 0 {
            clear()
        }
    }
}

extension Limits {
    /// The flow-control window of a stream between the sidecar and its HTTP process.
    static let httpWindowBytes: Int = 256 << 10
    /// The maximum size of an `HTTPProcessFrame`. A frame is largest when it carries one client's HTTP request rules from several
    /// policies.
    static let httpFrameBytesMaximum: Int = 64 << 20
}
