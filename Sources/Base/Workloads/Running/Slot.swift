// An instance of a workload, identified by its number.

import Identity
import Primitives

package struct Slot: Hashable, Comparable, Sendable, CustomStringConvertible {
    package var workload: WorkloadName
    /// The instance's number, starting from 0.
    package var number: UInt32

    package init(_ workload: WorkloadName, _ number: UInt32 = 0) {
        self.workload = workload
        self.number = number
    }

    /// The instance's display name: `shop/web`, `shop/web.2`, `shop/web.3`.
    package var description: String { number == 0 ? "\(workload)" : "\(workload).\(UInt64(number) + 1)" }

    package static func < (left: Slot, right: Slot) -> Bool {
        (left.workload, left.number) < (right.workload, right.number)
    }

    package var item: CBOR {
        .array([.text(workload.namespace), .text(workload.name), .unsigned(UInt64(number))])
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "slot")
        try self.init(fields.workloadName(0), fields.integer(2))
    }
}
