// The names of the mesh in DNS: `web.mesh`, `web.shop.mesh`, `web.v--2.mesh`, `web.i--2.mesh`, and reverse lookups.

import Identity
import Primitives

package enum MeshNames {
    /// Where a workload finds its state; no workload is called so.
    package static let state = "state.mesh"
    /// The prefix of a version's label.
    static let versionMark = "v--"
    /// The prefix of an instance's label.
    static let instanceMark = "i--"
    /// `tasks.web` lists the instances of `web`, as under swarm.
    package static let listPrefix = "tasks."

    /// A question's name, as far as the mesh knows such names.
    package enum Reading: Hashable, Sendable {
        case workload(WorkloadName)
        /// A workload's instances that have a version: `web.v--2.mesh`, `web.v--2.shop.mesh`.
        case version(WorkloadName, VersionPrefix)
        /// A single instance, by its label: `web.i--2.mesh`, `web.i--2.shop.mesh`.
        case instance(WorkloadName, String)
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
            if let subset = subset(labels, namespace: namespace) { return subset }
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

    private static func subset(_ labels: [String], namespace: String) -> Reading? {
        guard labels.count == 3 || labels.count == 4,
            let workload = try? WorkloadName(
                namespace: labels.count == 3 ? namespace : labels[2], name: labels[0])
        else { return nil }
        let rest = String(labels[1].dropFirst(versionMark.utf8.count))
        if labels[1].hasPrefix(versionMark) { return VersionPrefix(rest).map { .version(workload, $0) } }
        return labels[1].hasPrefix(instanceMark) && InstanceTag.isLabel(rest)
            ? .instance(workload, rest) : nil
    }

    /// The instances that `web-2`, `shop-web-2` or `shop_web_2` may stand for, the longest workload's name first.
    package static func instances(called name: String, namespace: String)
        -> [(workload: WorkloadName, label: String, hasProject: Bool)]
    {
        guard !name.contains(".") else { return [] }
        let whole: String = dashed(name)
        let short: [String] =
            whole.hasPrefix(namespace + "-") ? [String(whole.dropFirst(namespace.count + 1))] : []
        return ([whole] + short).flatMap { text in
            text.indices.reversed().filter { text[$0] == "-" }.compactMap { dash in
                // A hostname has two dashes where one would hide another workload.
                let label = String(text[dash...].drop { $0 == "-" })
                guard InstanceTag.isLabel(label),
                    let workload = try? WorkloadName(namespace: namespace, name: String(text[..<dash]))
                else { return nil }
                return (workload, label, text != whole)
            }
        }
    }

    /// The name that a PTR question is answered with, as the asking workload would write it.
    package static func spell(
        _ workload: WorkloadName, version: VersionPrefix? = nil, instance: String? = nil, namespace: String
    ) -> String {
        let mark =
            version.map { ".\(versionMark)\($0.label)" } ?? instance.map { ".\(instanceMark)\($0)" } ?? ""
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
