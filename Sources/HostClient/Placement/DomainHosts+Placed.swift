// Queries about the workloads that the domain is to run, on whichever host.

import HostSupport
import Identity
import Placement
import Primitives
import SidecarProtocol
import Workloads

extension DomainHosts {
    package func placed() throws(CommandError) -> PlacedList {
        guard case .placed(let list) = try ask(.placed) else { return PlacedList() }
        return list
    }

    /// Whether this host's operator's key is for that name.
    package func mayOperate(_ name: WorkloadName) -> Bool {
        key?.certificate.contents.names.contains { $0.matches(name) } ?? (scope == .host)
    }

    /// Copies of a workload's volumes, on hosts that are gone, too.
    ///
    /// - Parameter home: where it has run last; the first of several that may be equally old.
    package func copies(of volumes: [String], home: String, _ list: PlacedList) throws(CommandError)
        -> VolumeCopies
    {
        let former = list.formerStatuses
        let users = list.works.filter { work in work.volumes.contains { volumes.contains($0) } }
        let hosts = try all()
        var seen: [String: Int] = [:]
        if !former.isEmpty || hosts.contains(where: { !$0.isAlive }) {
            for host in (try? NodeQuery.hosts(runner.paths)) ?? [] {
                seen[host.name] = Int(host.lastSeen.seconds)
            }
        }
        return VolumeCopies(
            of: volumes, users: Set(users.map(\.workload)), on: hosts, former: former, seen: seen, home: home,
            now: WallClock.now())
    }
}
