// Identifiers that the core and the shell share.

import Primitives

/// A number that this sidecar has counted itself. Nobody else can choose such numbers to collide, so dictionaries, in which each
/// flow is looked up again and again, need no SipHash for them.
package protocol CountedName: Hashable, Sendable {
    var number: UInt64 { get }
}

extension CountedName {
    /// The requirement of `Hashable` that dictionaries call.
    package func _rawHashValue(seed: Int) -> Int {
        let mixed = (number ^ UInt64(truncatingIfNeeded: seed)) &* 0x9E37_79B9_7F4A_7C15
        return Int(truncatingIfNeeded: mixed ^ mixed >> 32)
    }
}

/// A connection to or from a peer's sidecar. The core numbers those it dials, from 1; the shell numbers
/// those it accepts, from `LinkID.firstAccepted`.
package struct LinkID: CountedName, Comparable {
    package let number: UInt64
    package init(number: UInt64) { self.number = number }
    package static let firstAccepted = LinkID(number: 1 << 32)
    package static func < (left: LinkID, right: LinkID) -> Bool { left.number < right.number }
}

/// A connection or UDP association of the workload, inside one sidecar. The shell numbers them from 1,
/// in both directions, and never uses a number twice.
package struct FlowHandle: CountedName, Comparable {
    package let number: UInt64
    package init(number: UInt64) { self.number = number }
    package static func < (left: FlowHandle, right: FlowHandle) -> Bool { left.number < right.number }
}

/// A question that the workload's resolver asked; the shell numbers them.
package struct QueryID: Hashable, Sendable {
    package let number: UInt64
    package init(number: UInt64) { self.number = number }
}

/// A connection or datagram of the workload that found no listener; the shell numbers them.
package struct HeldDialID: Hashable, Sendable {
    package let number: UInt64
    package init(number: UInt64) { self.number = number }
}

/// A stream of a session: odd where the session's initiator opened it, even where its responder did.
package struct StreamID: Hashable, Comparable, Sendable {
    package let number: UInt32
    package init(number: UInt32) { self.number = number }
    package static func < (left: StreamID, right: StreamID) -> Bool { left.number < right.number }
}
