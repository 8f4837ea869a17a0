// A flow's permit: the authorization that every transfer of the flow's bytes requires.
//
// Theory of operation
//
// Only `Authorizer.makeFlowPermit` creates permits, because the initializer is private to this file. The decision epoch is a
// counter that is incremented by any change that could affect an authorization decision. Every data path through this sidecar
// must first check the permit, with `authorizeAndCountSent`, `authorizeAndCountReceived` or `isValid`. These compare the epoch in
// which the permit was last confirmed with the current epoch. After an increment, the sidecar reauthorizes all live permits
// before it reads another byte: it confirms the permits of flows that are still allowed, and revokes the others. A permit that is
// overlooked fails closed, because its epoch is old.
//
// A `DecisionEpochCounter` and its permits belong to one event loop. Both types are classes because the data path, the flow table
// and the flow records share them.

import Primitives

/// A version number for the inputs of a sidecar's authorization decisions, incremented on each change. Version 0 is never
/// current, and marks a revoked `FlowPermit`.
package struct DecisionEpoch: Hashable, Comparable, Sendable {
    package let number: UInt64

    static let revoked = DecisionEpoch(number: 0)

    package static func < (left: DecisionEpoch, right: DecisionEpoch) -> Bool {
        left.number < right.number
    }
}

/// Holds the current version of the inputs of a sidecar's authorization decisions. Each `FlowPermit` of the sidecar is checked
/// against this version.
package final class DecisionEpochCounter {
    package private(set) var epoch = DecisionEpoch(number: 1)
    /// The clock that is read when a flow sends or receives its first bytes. The I/O layer supplies this clock.
    fileprivate let clock: (() -> MonotonicTime)?

    package init(clock: (() -> MonotonicTime)? = nil) { self.clock = clock }

    /// Increments the version of the authorization inputs, which invalidates every `FlowPermit`. A flow can then move no bytes
    /// until its permit is revalidated.
    func advanceEpoch() { epoch = DecisionEpoch(number: epoch.number + 1) }
}

/// Which of the two sidecars of a flow this is.
package enum FlowDirection: String, Hashable, Sendable {
    /// The caller's sidecar.
    case outbound
    /// The callee's sidecar.
    case inbound
}

/// A flow's ID, which is the same in both of the flow's sidecars. The 16 bytes are derived from the session's first handshake and
/// the stream ID.
package struct FlowID: Hashable, Sendable, CustomStringConvertible {
    package let bytes: [UInt8]

    package init?(_ bytes: [UInt8]) {
        guard bytes.count == 16 else { return nil }
        self.bytes = bytes
    }

    package var description: String { bytes.hex }
}

/// Provides the byte counts of a flow whose data another process forwards.
package protocol FlowByteCountSource: AnyObject {
    var bytesSent: UInt64 { get }
    var bytesReceived: UInt64 { get }
    /// The time between the caller's first bytes and the callee's first response, or nil until that time is known.
    var answerLatency: MonotonicTime.Duration? { get }
}

package final class FlowPermit {
    private let gate: DecisionEpochCounter
    private var epoch: DecisionEpoch
    private var sentHere: UInt64 = 0
    private var receivedHere: UInt64 = 0
    /// Counts the flow's bytes that another process forwards. Such bytes don't pass through this object's own counters.
    package var meter: (any FlowByteCountSource)?
    /// The number of payload bytes sent to the peer, and received from it.
    package var bytesSent: UInt64 { sentHere &+ (meter?.bytesSent ?? 0) }
    package var bytesReceived: UInt64 { receivedHere &+ (meter?.bytesReceived ?? 0) }
    /// The times at which the first payload byte was sent and received.
    package private(set) var firstSent: MonotonicTime?
    package private(set) var firstReceived: MonotonicTime?

    fileprivate init(gate: DecisionEpochCounter) {
        self.gate = gate
        epoch = gate.epoch
    }

    package var isValid: Bool { epoch == gate.epoch }

    /// Authorizes and counts `count` bytes to be sent to the peer. If the result is false, nothing may be sent and the flow must
    /// be closed.
    package func authorizeAndCountSent(_ count: Int) -> Bool {
        guard epoch == gate.epoch else { return false }
        if sentHere == 0 { firstSent = gate.clock?() }
        sentHere &+= UInt64(truncatingIfNeeded: count)
        return true
    }

    /// Authorizes and counts `count` bytes from the peer for delivery to the workload. If the result is false, the flow must be closed.
    package func authorizeAndCountReceived(_ count: Int) -> Bool {
        guard epoch == gate.epoch else { return false }
        if receivedHere == 0 { firstReceived = gate.clock?() }
        receivedHere &+= UInt64(truncatingIfNeeded: count)
        return true
    }

    /// Makes the permit valid for the current version of the authorization inputs. Call this after the flow has been authorized again.
    package func revalidate() { epoch = gate.epoch }

    /// Withdraws the flow's authorization, so that the flow can move no more bytes.
    package func revoke() { epoch = .revoked }
}

extension Authorizer {
    /// Returns a new flow permit, or nil if the decision is a denial. This is the only way to create a permit.
    package func makeFlowPermit(for decision: Decision) -> FlowPermit? {
        decision.isAllowed ? FlowPermit(gate: gate) : nil
    }
}
