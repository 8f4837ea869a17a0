// The names of the mesh in DNS: `web.mesh`, `web.shop.mesh`, `web.v--2.mesh`, `web.i--2.mesh`, `web.shop.eu.pool.mesh`, and
// reverse lookups.

import Identity
import Primitives

package enum MeshDNSNames {
    /// The DNS name of a workload's own state store. No workload may have this name.
    package static let state = "state.mesh"
    /// The prefix of a DNS label that selects a version.
    static let versionMark = "v--"
    /// The prefix of a DNS label that selects an instance.
    static let instanceMark = "i--"
    /// The prefix of names that list instances: `tasks.web` lists the instances of `web`, as in Docker Swarm.
    package static let listPrefix = "tasks."

    /// The meaning of a queried DNS name to the mesh.
    package enum ParsedName: Hashable, Sendable {
        case workload(WorkloadName)
        /// The instances of a workload that have a given version: `web.v--2.mesh`, `web.v--2.shop.mesh`.
        case version(WorkloadName, VersionPrefix)
        /// A single instance, by its label: `web.i--2.mesh`, `web.i--2.shop.mesh`.
        case instance(WorkloadName, String)
        /// A workload whose pool is spelled out: `web.shop.eu.pool.mesh`. No local name has five labels.
        case foreign(PeerName)
        /// `mesh` itself, or a name under it that can't refer to any workload.
        case meshOther
        /// An address under in-addr.arpa or ip6.arpa.
        case reverse(IPAddress)
        case outside
    }

    /// Replaces underscores with hyphens (`my_db` becomes `my-db`), because other tools' files allow `_` in names and workload
    /// names don't.
    package static func replacingUnderscores(_ text: String) -> String {
        String(text.map { $0 == "_" ? "-" : $0 })
    }

    /// Classifies a queried DNS name.
    ///
    /// - Parameters:
    ///   - name: the name in lower case, without the trailing dot.
    ///   - namespace: the querying workload's namespace.
    package static func parse(_ name: String, namespace: String) -> ParsedName {
        let labels = name.split(separator: ".", omittingEmptySubsequences: false).map(String.init)
        if labels.last == "mesh" {
            let labels = labels.map(replacingUnderscores)
            if labels.count == 5, labels[3] == "pool", let pool = PoolName(parsing: labels[2]),
                let workload = try? WorkloadName(namespace: labels[1], name: labels[0])
            {
                return .foreign(PeerName(workload, in: pool))
            }
            if let subset = parseVersionOrInstance(labels, namespace: namespace) { return subset }
            let workload: WorkloadName? =
                switch labels.count {
                case 2: try? WorkloadName(namespace: namespace, name: labels[0])
                case 3: try? WorkloadName(namespace: labels[1], name: labels[0])
                default: nil
                }
            return workload.map { .workload($0) } ?? .meshOther
        }
        if labels.count == 6, labels[4] == "in-addr", labels[5] == "arpa",
            let address = ipv4Address(fromReversedLabels: labels.prefix(4))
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

    private static func parseVersionOrInstance(_ labels: [String], namespace: String) -> ParsedName? {
        guard labels.count == 3 || labels.count == 4,
            let workload = try? WorkloadName(
                namespace: labels.count == 3 ? namespace : labels[2], name: labels[0])
        else { return nil }
        let rest = String(labels[1].dropFirst(versionMark.utf8.count))
        if labels[1].hasPrefix(versionMark) { return VersionPrefix(rest).map { .version(workload, $0) } }
        return labels[1].hasPrefix(instanceMark) && InstanceAddressHashInput.isValidLabel(rest)
            ? .instance(workload, rest) : nil
    }

    /// Returns the instances that a name such as `web-2`, `shop-web-2` or `shop_web_2` may refer to, with the longest workload
    /// name first.
    package static func candidateInstances(forHostName name: String, namespace: String)
        -> [(workload: WorkloadName, label: String, hasProject: Bool)]
    {
        guard !name.contains(".") else { return [] }
        let whole: String = replacingUnderscores(name)
        let short: [String] =
            whole.hasPrefix(namespace + "-") ? [String(whole.dropFirst(namespace.count + 1))] : []
        return ([whole] + short).flatMap { text in
            text.indices.reversed().filter { text[$0] == "-" }.compactMap { dash in
                // Skip repeated dashes. An instance's hostname is `web--2` instead of `web-2` if, for example, its workload calls
                // a workload named `web-2`.
                let label = String(text[dash...].drop { $0 == "-" })
                guard InstanceAddressHashInput.isValidLabel(label),
                    let workload = try? WorkloadName(namespace: namespace, name: String(text[..<dash]))
                else { return nil }
                return (workload, label, text != whole)
            }
        }
    }

    /// Returns the DNS name for a PTR answer, in the form that a workload in `namespace` would use.
    package static func dnsName(
        _ workload: WorkloadName, version: VersionPrefix? = nil, instance: String? = nil, namespace: String
    ) -> String {
        let mark =
            version.map { ".\(versionMark)\($0.label)" } ?? instance.map { ".\(instanceMark)\($0)" } ?? ""
        let space = workload.namespace == namespace ? "" : ".\(workload.namespace)"
        return "\(workload.name)\(mark)\(space).mesh"
    }

    /// Returns a peer's DNS name. A workload of another pool has only its full name, without a version or an instance.
    package static func dnsName(
        _ peer: PeerName, version: VersionPrefix? = nil, instance: String? = nil, namespace: String
    ) -> String {
        let workload: WorkloadName = peer.nameInPool
        guard let pool = peer.pool else {
            return dnsName(workload, version: version, instance: instance, namespace: namespace)
        }
        return "\(workload.name).\(workload.namespace).\(pool).pool.mesh"
    }

    private static func ipv4Address(fromReversedLabels labels: ArraySlice<String>) -> UInt32? {
        var address: UInt32 = 0
        for label in labels.reversed() {
            guard let byte = UInt8(label), "\(byte)" == label else { return nil }
            address = address << 8 | UInt32(byte)
        }
        return address
    }
}
