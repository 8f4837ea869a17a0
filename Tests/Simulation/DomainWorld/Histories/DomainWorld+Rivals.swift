// A partition during which people give the project a home on each side.

import AgentLogic
import Applications
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Planning
import Volumes
import Workloads

extension DomainWorld {
    /// The time that the other hosts need to miss a host, and to take its services over.
    private static let silenceSeconds: Int = 16
    /// Longer than any step takes. The step ends its partition itself.
    private static let partitionSeconds: Int = 600

    /// - Parameter isOnlyFault: whether the domain is sound, so that it has to agree on a home without a person's help.
    func makeRivals(_ step: DomainStep, home: DomainMachine, holder: DomainMachine, isOnlyFault: Bool) {
        let able: [DomainMachine] = hosts.filter { $0 !== home && !$0.isEarlier && mayRestore(on: $0) }
        let others: [DomainMachine] = able.filter { $0 === holder } + able.filter { $0 !== holder }
        guard others.count > 1, !home.isEarlier else { return }
        let pair: [DomainMachine] = number(below: 2) == 0 ? [others[0], others[1]] : [others[1], others[0]]
        var (first, second): (DomainMachine, DomainMachine) = (pair[0], pair[1])
        if hasBackups, home.isHeard { finish(backUp(on: home), within: 3) }
        run(seconds: 2)
        switch step.variant % 4 {
        case 0 where hasBackups:
            // The first restore still reaches the home, but its orders don't.
            ledger.beforeHomeChange = { [unowned self] in
                separate([$0])
                ledger.isolatedClaimant = $0
            }
        case 0, 1:
            kill(home, seconds: DomainWorld.partitionSeconds)
            separate([first])
        case 2: separate([home, first])
        default:
            separate([home])
            first = home
        }
        if ledger.beforeHomeChange == nil { run(seconds: DomainWorld.silenceSeconds) }
        if step.variant >= 6, ledger.beforeHomeChange == nil { swap(&first, &second) }
        for host in [first, second] {
            claim(on: host)
            ledger.beforeHomeChange = nil
            run(seconds: [0, 3, 14][number(below: 3)])
        }
        // Each service has its own order, so this one outdates only a part of the other side's.
        if number(below: 2) == 0, first.isHeard {
            let name: WorkloadName = scenario.names[number(below: scenario.names.count)]
            finish(
                plan("restart", .change(.restart, WorkloadSelection([name])), as: .edit, on: first), within: 3
            )
        }
        trace(nil, "THE PARTITION ENDS")
        for host in hosts { (host.cutUntil, host.bootsAt) = (0, 0) }
        if isOnlyFault { checkRivalsSettle() }
    }

    private var hasBackups: Bool { scenario.workloads[0].spec.placement.data.backup != nil }

    private func separate(_ members: [DomainMachine]) {
        for member in members { trace(member, "is cut off") }
        cut(members, seconds: DomainWorld.partitionSeconds)
    }

    /// Types commands that let the project continue on the host's side of the partition.
    private func claim(on host: DomainMachine) {
        guard host.isHeard, let home = host.order(of: scenario.names[0])?.spec?.placement.home else {
            return
        }
        let isReached: Bool = host.view.isAlive(home)
        let choice: Int = ledger.beforeHomeChange == nil ? number(below: 4) : 3
        if isReached, choice == 0, home != host.name {
            finish(move(volumes[0], to: host.name, on: host), within: 12)
        } else if hasBackups, choice > 1 || home == host.name {
            let command: SimulatedProcess = type("volume restore --backup shop", as: .backup, on: host) { _ in
                _ = try VolumeRestoration(of: "shop", from: .backup(place: nil), MeshDirectories())
            }
            finish(command, within: 8)
        } else if isReached || choice > 0 {
            if isReached {
                finish(stop(scenario.names, on: host), within: 8)
            }
            finish(restore(volumes[0], on: host), within: 8)
        }
        if !isReached, host.isHeard {
            finish(declareOff(home, insists: true, confirms: true, on: host), within: 8)
        }
        guard host.isHeard, scenario.names.contains(where: { host.order(of: $0)?.subject.isStopped == true })
        else { return }
        finish(
            plan("restart", .change(.restart, WorkloadSelection(scenario.names)), as: .edit, on: host),
            within: 3)
    }
}
