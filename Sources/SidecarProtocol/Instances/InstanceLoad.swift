// The load that a callee reports to each caller with its verdicts.

import Primitives

package struct InstanceLoad: Hashable, Sendable {
    /// Flows that its sidecar has open, to and from anybody.
    package var flows: UInt32
    /// The caller's number, which the callee assigns in rising order.
    package var caller: UInt32

    package init(flows: UInt32, caller: UInt32) {
        self.flows = flows
        self.caller = caller
    }

    var item: CBOR { .array([.unsigned(UInt64(flows)), .unsigned(UInt64(caller))]) }

    /// Nil where a newer version encodes it differently.
    init?(_ item: CBOR) {
        guard let fields = try? CBORFields(array: item) else { return nil }
        try? self.init(
            flows: UInt32(clamping: fields.unsigned(0)),
            caller: UInt32(truncatingIfNeeded: fields.unsigned(1)))
    }

    /// Whether a caller that was told `other` should hear of it: a quarter more or less, and not for a few flows.
    package func differs(from other: InstanceLoad?) -> Bool {
        guard let other else { return true }
        let difference = flows > other.flows ? flows - other.flows : other.flows - flows
        return difference > max(8, other.flows / 4)
    }
}
