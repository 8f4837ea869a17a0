// Services that share named volumes, with all their volumes. They are paused, copied, moved and started together.

import HostSupport
import Identity
import Placement
import Workloads

package struct VolumeGroup {
    package struct Member {
        package var spec: WorkloadSpec
        package let isStopped: Bool
        package let turn: UInt64

        package init(spec: WorkloadSpec, isStopped: Bool, turn: UInt64) {
            self.spec = spec
            self.isStopped = isStopped
            self.turn = turn
        }
    }

    package let members: [Member]

    package var home: String { members[0].spec.placement.home }
    /// As `NAMESPACE/NAME`.
    package var volumes: [String] { Set(members.flatMap(\.spec.volumes)).sorted() }
    package var namespace: String { members[0].spec.workload.namespace }
    package var workloads: [String] { members.map(\.spec.workload.description) }
    package var title: String { workloads.joined(separator: ", ") }
    package var copies: Int {
        max(takesOver ? 2 : 1, Int(clamping: members.map(\.spec.placement.data.copies).max() ?? 1))
    }
    package var takesOver: Bool {
        !volumes.isEmpty && members.contains(where: \.spec.placement.data.takesOver)
    }
    package var epoch: UInt64 { members.map(\.spec.placement.data.epoch).max() ?? 0 }

    /// Pure.
    package static func all(of members: [Member]) -> [VolumeGroup] {
        var groups: [VolumeGroup] = []
        for member in members {
            func shares(_ group: VolumeGroup) -> Bool {
                group.home == member.spec.placement.home
                    && group.volumes.contains(where: member.spec.volumes.contains)
            }
            let joined = VolumeGroup(members: groups.filter(shares).flatMap(\.members) + [member])
            groups = groups.filter { !shares($0) } + [joined]
        }
        return groups
    }

    /// The groups of this host's own orders, which have no home, and those of the domain.
    package static func known(_ paths: MeshPaths) throws -> [VolumeGroup] {
        guard let runner = try RunnerClient(paths) else { return [] }
        return try DomainHosts(own: runner).groups() + (DomainHosts.ofVolumes(paths)?.groups() ?? [])
    }

    /// Whether the files of all members let them run there.
    package func fits(_ host: HostStatus) -> Bool {
        members.allSatisfy { $0.spec.placement.conditions.allSatisfy(host.meets) }
    }

    package func claims(on host: HostStatus) -> [HostStatus.Assignment] {
        host.assignments.filter { slot, _ in members.contains { $0.spec.workload == slot.workload } }.map(
            \.value)
    }

    /// The hosts that could have a copy, the best first: those that have one, then those with the least work. Pure.
    package func candidates(among hosts: [DomainHosts.Host]) -> [String] {
        let volumes = volumes
        func rank(_ hostStatus: HostStatus) -> (Int, Int, String) {
            hostStatus.details.copies(of: volumes).isEmpty
                ? (1, hostStatus.assignments.count, hostStatus.host) : (0, 0, hostStatus.host)
        }
        return hosts.filter(\.isAlive).map(\.hostStatus).filter { hostStatus in
            hostStatus.host != home && hostStatus.details.copiesVolumes && fits(hostStatus)
                && (hostStatus.duty == .open || hostStatus.duty == .cordoned && rank(hostStatus).0 == 0)
        }.sorted { rank($0) < rank($1) }.map(\.host)
    }

    package static func highestEpoch(of volumes: [String], _ hosts: [HostStatus]) -> UInt64 {
        hosts.flatMap(\.details.volumeRecords).filter { $0.volumes.contains(where: volumes.contains) }.map(
            \.epoch
        ).max() ?? 0
    }

    /// Gives all members another home, in an epoch above all that any host has seen.
    package func rehome(on host: String, _ hosts: DomainHosts) throws {
        let list = try hosts.placed()
        let all = try hosts.all()
        let former = list.formerStatuses
        let promised = members.compactMap { list.lease(of: $0.spec.workload, all)?.epoch }.max() ?? 0
        let seen = max(promised, VolumeGroup.highestEpoch(of: volumes, all.map(\.hostStatus) + former))
        for var member in members {
            member.spec.placement.home = host
            if !volumes.isEmpty { member.spec.placement.data.epoch = max(epoch, seen) + 1 }
            try hosts.send(.run(member.spec, isStopped: member.isStopped, turn: member.turn))
        }
    }

    /// The data from which the service goes on by itself without its home; nil where a person has to decide.
    package func successor(_ all: [DomainHosts.Host], _ hosts: DomainHosts, _ list: PlacedList)
        throws(CommandError)
        -> VolumeCopies.Copy?
    {
        guard let copy = try hosts.copies(of: volumes, home: home, list).successor(of: home, isCopied: true),
            let status = all.first(where: { $0.hostStatus.host == copy.host })?.hostStatus,
            status.duty == .open,
            fits(status)
        else { return nil }
        return copy
    }
}

extension DomainHosts {
    /// - Parameter isWanted: which of the workloads with a home count.
    package func groups(where isWanted: (PlacedList.Work) -> Bool = { !$0.volumes.isEmpty })
        throws(CommandError)
        -> [VolumeGroup]
    {
        var members: [VolumeGroup.Member] = []
        for work in try placed().works where (scope == .host || !work.home.isEmpty) && isWanted(work) {
            guard case .run(let spec, let isStopped, let turn)? = try order(of: work.workload)?.subject else {
                continue
            }
            members.append(VolumeGroup.Member(spec: spec, isStopped: isStopped, turn: turn))
        }
        return VolumeGroup.all(of: members)
    }

    /// - Parameter text: `shop/data`, or `data` where one namespace has it.
    package func group(withVolume text: String) throws(CommandError) -> VolumeGroup {
        let all = try groups()
        let found = all.filter { $0.volumes.contains { $0 == text || $0.hasSuffix("/" + text) } }
        guard found.count == 1 else {
            let names = (found.isEmpty ? all : found).flatMap(\.volumes).joined(separator: ", ")
            throw CommandError(
                found.isEmpty
                    ? "no service of the domain has a volume \"\(text)\""
                    : "\"\(text)\" means several volumes",
                fix: names.isEmpty ? "see mesh volume list" : "there are \(names)")
        }
        return found[0]
    }

    /// Nil where this host takes no part in a domain.
    package static func ofVolumes(_ paths: MeshPaths) -> DomainHosts? {
        guard let hosts = DomainHosts.running(paths), (try? hosts.placed())?.isHeard == true else {
            return nil
        }
        return hosts
    }
}
