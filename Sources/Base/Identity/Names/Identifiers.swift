// Identifiers shared by the sidecar's core logic and its I/O layer.

import Primitives

/// An identifier whose number comes from this sidecar's own counter. An attacker can't choose such numbers to collide, so the
/// dictionaries on the hot path of each flow don't need SipHash for them. `@usableFromInline` on a conforming type lets
/// the dictionaries of other modules inline its hash and its comparison.
@usableFromInline package protocol SequentialIdentifier: Hashable, Sendable {
    var number: UInt64 { get }
}

extension SequentialIdentifier {
    /// Hashes the number with one multiplication. `Dictionary` calls this `Hashable` requirement directly.
    @inlinable package func _rawHashValue(seed: Int) -> Int {
        let mixed = (number ^ UInt64(truncatingIfNeeded: seed)) &* 0x9E37_79B9_7F4A_7C15
        return Int(truncatingIfNeeded: mixed ^ mixed >> 32)
    }

    @inlinable package static func == (left: Self, right: Self) -> Bool { left.number == right.number }
}

/// Identifies a connection to or from a peer's sidecar. The core logic numbers dialled connections from 1, and the I/O layer
/// numbers accepted ones from `LinkID.firstAccepted`.
@usableFromInline package struct LinkID: SequentialIdentifier, Comparable {
    @usableFromInline package let number: UInt64
    package init(number: UInt64) { self.number = number }
    package static let firstAccepted = LinkID(number: 1 << 32)
    @inlinable package static func < (left: LinkID, right: LinkID) -> Bool { left.number < right.number }
}

/// Identifies a connection or UDP association of the workload within one sidecar. The I/O layer numbers both incoming and
/// outgoing flows from 1, and never reuses a number. The core logic numbers outgoing channel flows itself, in a separate range.
@usableFromInline package struct FlowHandle: SequentialIdentifier, Comparable {
    @usableFromInline package let number: UInt64
    package init(number: UInt64) { self.number = number }
    @inlinable package static func < (left: FlowHandle, right: FlowHandle) -> Bool {
        left.number < right.number
    }
}

/// Identifies a query from the workload's DNS resolver. The I/O layer assigns the number.
package struct DNSQueryID: Hashable, Sendable {
    package let number: UInt64
    package init(number: UInt64) { self.number = number }
}

/// Identifies a connection attempt or datagram from the workload that found no listener, and is paused until the sidecar's core
/// logic decides what to do with it. The I/O layer assigns the number.
package struct HeldConnectionAttemptID: Hashable, Sendable {
    package let number: UInt64
    package init(number: UInt64) { self.number = number }
}

/// Identifies a stream within a session. The number is odd if the session's initiator opened the stream, and even if its responder did.
package struct StreamID: Hashable, Comparable, Sendable {
    package let number: UInt32
    package init(number: UInt32) { self.number = number }
    package static func < (left: StreamID, right: StreamID) -> Bool { left.number < right.number }

    /// A random odd number of this process. The peer chooses stream numbers, and must not be able to make them collide.
    private static let multiplier: UInt64 = UInt64(truncatingIfNeeded: "stream".hashValue) | 1

    /// A keyed hash that is much faster than SipHash. Each frame of a flow needs several lookups by this identifier.
    package func _rawHashValue(seed: Int) -> Int {
        let keyed: UInt64 = (UInt64(number) ^ UInt64(truncatingIfNeeded: seed)) &* StreamID.multiplier
        return FlowHandle(number: keyed ^ keyed >> 32)._rawHashValue(seed: 0)
    }
}
