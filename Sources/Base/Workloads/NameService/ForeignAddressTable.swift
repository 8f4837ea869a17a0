// The virtual addresses of workloads in other pools: x.y.0.64 to x.y.0.254, in the order of their first use.
//
// These addresses aren't hashed into the range of local workloads, because another pool could then choose a name that takes a local
// workload's address. They have their own file, because a sidecar of an earlier release discards a table with one unknown row.

import Identity
import Primitives

package struct ForeignAddressTable: Sendable {
    private static let firstOffset: UInt32 = 64
    package static let fileName: String = "foreign-addresses"

    /// The names in the order of their addresses.
    private var names: [PeerName] = []

    package init() {}

    package var isEmpty: Bool { names.isEmpty }

    /// Returns the offset of a name's address in the range.
    func offset(of name: PeerName) -> UInt32? {
        names.firstIndex(of: name).map { Self.firstOffset + UInt32($0) }
    }

    func name(atOffset offset: UInt32) -> PeerName? {
        let index: UInt32 = offset &- Self.firstOffset
        return index < names.count ? names[Int(index)] : nil
    }

    /// Returns the offset of a name's address, assigning the next one if needed. Returns nil if every address is taken.
    mutating func assignOffset(to name: PeerName) -> (offset: UInt32, isNew: Bool)? {
        if let known = offset(of: name) { return (known, false) }
        guard names.count < Limits.foreignNamesMaximum else { return nil }
        names.append(name)
        return (Self.firstOffset + UInt32(names.count - 1), true)
    }

    package func encoded() -> [UInt8] { CBOR.array([.texts(names.map(\.description))]).encoded() }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "foreign addresses")
        names = try fields.texts(0, as: PeerName.init(written:))
        try fields.require(
            names.count <= Limits.foreignNamesMaximum && names.allSatisfy(\.isForeign)
                && Set(names).count == names.count)
    }
}
