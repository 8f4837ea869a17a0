// Reports the hosts that force deployed workloads' settings to be stored unencrypted, for `mesh check` and `mesh apply`.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import SidecarProtocol
import Workloads

package enum UnencryptedOrderChecks {
    private static let fix = "install this release on that host, and run mesh upgrade --local"

    /// Returns the findings for `mesh check`. Returns none on a standalone host, or if the domain's hosts can't be listed.
    package static func findings(_ paths: MeshPaths) -> [CheckFinding] {
        guard let domain = DomainHosts.connectIfRunning(paths), let all = try? domain.allHosts(),
            all.count > 1
        else {
            return []
        }
        let earlier = HostsWithoutOrderEncryption(all, paths)
        var findings: [CheckFinding] = earlier.names.sorted { $0.key < $1.key }.map { host, patterns in
            let names = patterns.filter { $0 != .meshOwn }.map(\.description).joined(separator: ", ")
            return .note(
                "secrets",
                names.isEmpty
                    ? "\(host) runs an earlier release, which can't read encrypted deployment orders: "
                        + "it gets no new work"
                    : "\(host) runs an earlier release, so every host can read the deployment "
                        + "orders of \(names)",
                fix: fix)
        }
        let nodes: [String] = KnownHosts.savedHostsOrEmpty(paths).values.filter { host in
            let isKnown = !host.names.isEmpty || host.name == ImageServerWorkload.localHostName(paths)
            return isKnown && !host.readsSealedOrders && earlier.names[host.name] == nil
                && all.contains { $0.hostStatus.host == host.name }
        }.map(\.name)
        findings += nodes.sorted().map {
            .note(
                "secrets",
                "the node on \($0) runs an earlier release, so deployment orders may be unencrypted", fix: fix
            )
        }
        return findings.isEmpty
            ? [.ok("secrets", "deployment orders are encrypted for the hosts that may run them")] : findings
    }

    /// Returns a note if the deployed settings of the workloads in `applied` will be readable by hosts that aren't allowed to run them.
    package static func noteAboutUnencryptedOrders(of applied: [WorkloadName], paths: MeshPaths) throws
        -> String?
    {
        guard let domain = DomainHosts.connectIfRunning(paths) else { return nil }
        let names: [WorkloadName] = applied.filter(domain.mayDeployWorkload)
        let all = try domain.allHosts()
        let earlier = HostsWithoutOrderEncryption(all, paths)
        let plain = names.filter(earlier.mustWriteOrdersUnencrypted)
        let guests: [String] = KnownHosts.savedHostsOrEmpty(paths).values.filter { host in
            !host.names.isEmpty && plain.contains { name in !host.names.contains { $0.matches(name) } }
        }.map(\.name)
        guard !guests.isEmpty else { return nil }
        return
            "note: \(guests.sorted().joined(separator: ", ")) can read these deployment orders, "
            + "because hosts on an earlier release need them unencrypted; see mesh check"
    }
}

extension HostsWithoutOrderEncryption {
    init(_ all: [DomainHosts.Host], _ paths: MeshPaths) {
        self.init(
            all.map { ($0.hostStatus, $0.isAlive) }, known: KnownHosts.savedHostsOrEmpty(paths),
            own: ImageServerWorkload.localHostName(paths) ?? "")
    }
}
