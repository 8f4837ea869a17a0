// How busy an instance is. The instance reports this to each calling sidecar, along with the ports that the caller may use.

import Primitives

package struct InstanceLoad: Hashable, Sendable {
    /// The number of inbound and outbound flows that the instance's sidecar has open.
    package var flows: UInt32
    /// The reporting instance numbers its callers consecutively. This is the number of the caller that receives the report.
    package var caller: UInt32

    package init(flows: UInt32, caller: UInt32) {
        self.flows = flows
        self.caller = caller
    }

    var item: CBOR { .array([.unsigned(UInt64(flows)), .unsigned(UInt64(caller))]) }

    /// Decodes a load report, or returns nil if the format is unknown, as it may be from a newer version.
    init?(_ item: CBOR) {
        guard let fields = try? CBORFields(array: item) else { return nil }
        try? self.init(
            flows: UInt32(clamping: fields.unsigned(0)),
            caller: UInt32(truncatingIfNeeded: fields.unsigned(1)))
    }

    /// Returns whether the number of flows has changed enough since `other` to be reported again: by more than a quarter, and by
    /// more than 8 flows.
    package static func differsSignificantly(flows count: Int, from other: InstanceLoad?) -> Bool {
        let flows = UInt32(clamping: count)
        guard let other else { return true }
        let difference = flows > other.flows ? flows - other.flows : other.flows - flows
        return difference > max(8, other.flows / 4)
    }
}
