import Workloads

/// A TCP frame from libslirp that only acknowledges the workload's data (a pure ACK).
///
/// libslirp writes one for each segment. If several segments are processed together, only the last ACK carries information, and
/// each earlier one costs a pass through the workload's kernel.
package struct PureTCPAck: Equatable, Sendable {
    /// The size of such a frame in bytes: Ethernet, IPv4 and TCP headers without options.
    package static let frameCount = 54

    /// The source and destination addresses packed into one value. `ports` holds the two ports in the same way.
    private let addresses: UInt64
    private let ports: UInt32
    private let number: UInt32

    /// Parses a frame, or returns nil if it isn't a pure ACK.
    package init?(_ frame: RawSpan) {
        guard frame.byteCount == PureTCPAck.frameCount, frame.uint16(12) == 0x0800,
            frame.uint8(14) == 0x45, frame.uint8(23) == FlowProtocol.tcp.rawValue, frame.uint8(46) == 5 << 4,
            frame.uint8(47) == TCPSegment.Flags.ack.rawValue
        else { return nil }
        addresses = UInt64(frame.uint32(26)) << 32 | UInt64(frame.uint32(30))
        ports = frame.uint32(34)
        number = frame.uint32(42)
    }

    /// Returns whether `later` acknowledges more bytes of the same connection. A duplicate ACK doesn't, because it signals a lost
    /// segment or a window update.
    package func isSuperseded(by later: PureTCPAck) -> Bool {
        addresses == later.addresses && ports == later.ports
            && Int32(bitPattern: later.number &- number) > 0
    }
}
