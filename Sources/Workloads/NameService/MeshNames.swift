// The names of the mesh in DNS: `web.mesh`, `web.shop.mesh`, `web.v--2.mesh`, and reverse lookups.

import Identity
import Primitives

package enum MeshNames {
    /// Where a workload finds its state; no workload is called so.
    package static let state = "state.mesh"
    /// The prefix of a version's label.
    static let versionMark = "v--"

    /// A question's name, as far as the mesh knows such names.
    package enum Reading: Hashable, Sendable {
        case workload(WorkloadName)
        /// A workload's instances that have a version: `web.v--2.mesh`, `web.v--2.shop.mesh`.
        case version(WorkloadName, VersionPrefix)
        /// `mesh` itself, or a name under it that no workload can have.
        case meshOther
        /// An address under in-addr.arpa or ip6.arpa.
        case reverse(IPAddress)
        case outside
    }

    /// `my-db` for `my_db`: files of other tools have `_` in names, which no workload's has.
    package static func dashed(_ text: String) -> String {
        String(text.map { $0 == "_" ? "-" : $0 })
    }

    /// - Parameters:
    ///   - name: lower case, without the last dot.
    ///   - namespace: of the workload that asks.
    package static func read(_ name: String, namespace: String) -> Reading {
        let labels = name.split(separator: ".", omittingEmptySubsequences: false).map(String.init)
        if labels.last == "mesh" {
            let labels = labels.map(dashed)
            if let version = version(labels, namespace: namespace) { return version }
            let workload: WorkloadName? =
                switch labels.count {
                case 2: try? WorkloadName(namespace: namespace, name: labels[0])
                case 3: try? WorkloadName(namespace: labels[1], name: labels[0])
                default: nil
                }
            return workload.map { .workload($0) } ?? .meshOther
        }
        if labels.count == 6, labels[4] == "in-addr", labels[5] == "arpa",
            let address = address(reversed: labels.prefix(4))
        {
            return .reverse(IPAddress(v4: address))
        }
        if labels.count == 34, labels[32] == "ip6", labels[33] == "arpa",
            let bytes = [UInt8](hex: labels.prefix(32).reversed().joined()),
            let address = IPAddress(bytes)
        {
            return .reverse(address)
        }
        return .outside
    }

    private static func version(_ labels: [String], namespace: String) -> Reading? {
        guard labels.count == 3 || labels.count == 4, labels[1].hasPrefix(versionMark),
            let version = VersionPrefix(String(labels[1].dropFirst(versionMark.utf8.count))),
            let workload = try? WorkloadName(
                namespace: labels.count == 3 ? namespace : labels[2], name: labels[0])
        else { return nil }
        return .version(workload, version)
    }

    /// The name that a PTR question is answered with, as the asking workload would write it.
    package static func spell(
        _ workload: WorkloadName, version: VersionPrefix? = nil, namespace: String
    ) -> String {
        let mark = version.map { ".\(versionMark)\($0.label)" } ?? ""
        let space = workload.namespace == namespace ? "" : ".\(workload.namespace)"
        return "\(workload.name)\(mark)\(space).mesh"
    }

    private static func address(reversed labels: ArraySlice<String>) -> UInt32? {
        var address: UInt32 = 0
        for label in labels.reversed() {
            guard let byte = UInt8(label), "\(byte)" == label else { return nil }
            address = address << 8 | UInt32(byte)
        }
        return address
    }
}
