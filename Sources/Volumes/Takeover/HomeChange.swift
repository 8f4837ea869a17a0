// The orders that volume agents write by themselves, on hosts with an operator's key: a new home for a service whose lease has
// lapsed, and the way back to the newest data after a stale order. They only propose; the lease keeps a second writer out.

import HostClient
import HostSupport
import Placement
import Primitives
import Workloads

package struct HomeChange {
    private enum Step {
        case succeed(VolumeCopies.Copy)
        /// The order names an earlier epoch than the data of this host has, or than voters have promised.
        case repair(home: String)
    }

    /// The interval between the turns of two hosts that could write the order.
    private static let turnMilliseconds = 4_000

    private let group: VolumeGroup
    private let step: Step
    /// For the log. It stays the same for as long as the step is due.
    package let title: String
    /// How long the step has to be due before this host takes it.
    package let waitMilliseconds: Int

    /// Nil where nothing is to be done, or this host has no key for it.
    package init?(_ group: VolumeGroup, _ all: [DomainHosts.Host], _ hosts: DomainHosts) throws {
        guard group.members.allSatisfy({ hosts.mayOperate($0.spec.workload) }),
            let step = try HomeChange.step(group, all, hosts)
        else { return nil }
        self.group = group
        self.step = step
        var operators = all.filter { $0.isAlive && !$0.hostStatus.details.operates.isEmpty }.map(
            \.hostStatus.host)
        switch step {
        case .succeed(let copy):
            operators = operators.filter { $0 == copy.host } + operators.filter { $0 != copy.host }
            title = "the takeover of \(group.title) from \(group.home) in epoch \(group.epoch)"
        case .repair:
            // A status may arrive before the order that explains it, so the first turn stays empty.
            operators.insert("", at: 0)
            title = "the stale order of \(group.title) for \(group.home) in epoch \(group.epoch)"
        }
        let turn = operators.firstIndex(of: try hosts.placed().host) ?? operators.count
        waitMilliseconds = turn * HomeChange.turnMilliseconds
    }

    private static func step(_ group: VolumeGroup, _ all: [DomainHosts.Host], _ hosts: DomainHosts) throws
        -> Step?
    {
        guard group.takesOver else { return group.hostWithLaterData(among: all).map { .repair(home: $0) } }
        let list = try hosts.placed()
        let verdicts = group.members.compactMap { list.lease(of: $0.spec.workload, all)?.verdict }
        for case .stale(let home) in verdicts { return .repair(home: home) }
        guard verdicts.contains(.lapsed), !group.members.allSatisfy(\.isStopped),
            let copy = try group.successor(all, hosts, list)
        else { return nil }
        return .succeed(copy)
    }

    /// - Returns: a line for the log; nil where another host was quicker.
    package func carryOut(_ paths: MeshPaths) throws -> String? {
        guard let hosts = DomainHosts.ofVolumes(paths) else { return nil }
        func current() throws -> VolumeGroup? {
            try hosts.groups().first {
                $0.volumes == group.volumes && $0.home == group.home && $0.epoch == group.epoch
            }
        }
        switch step {
        case .repair(let home):
            // Without a lease a single status has led here, and any host can write one.
            guard try group.takesOver || HostLink(to: home, paths).peer.mayRun(group.workloads) else {
                throw CommandError(
                    "\(home) claims newer data, and wasn't invited to run it", fix: "look at that host")
            }
            guard let group = try current() else { return nil }
            try group.rehome(on: home, hosts)
            return "\(group.title) goes on with its newest data, on \(home)"
        case .succeed(let copy):
            if let held = copy.held { try LostHome.adopt(held, of: group, on: copy.host, paths, tries: 1) }
            guard let group = try current() else { return nil }
            try group.rehome(on: copy.host, hosts)
            return "\(copy.host) takes \(group.title) over from \(group.home)"
        }
    }
}

extension VolumeGroup {
    /// A host that has had all the volumes in a later epoch than the order names: a former home that was cut off has changed
    /// the order before it heard of its successor. Pure.
    func hostWithLaterData(among hosts: [DomainHosts.Host]) -> String? {
        let epochs = hosts.map { host in
            (host: host, epoch: volumes.map { host.hostStatus.details.record(of: $0)?.epoch ?? 0 }.min() ?? 0)
        }
        guard let latest = epochs.max(by: { $0.epoch < $1.epoch }), latest.epoch > epoch, latest.host.isAlive,
            epochs.count(where: { $0.epoch == latest.epoch }) == 1
        else { return nil }
        return latest.host.hostStatus.host
    }
}
