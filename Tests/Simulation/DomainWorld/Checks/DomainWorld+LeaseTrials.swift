// After the healing, several hosts fail in a way that random steps rarely produce. The lease's rules decide the outcome.

import AgentLogic
import Applications
import Identity
import Orders
import Placement
import Workloads

extension DomainWorld {
    /// Long enough for silent hosts to be noticed, for a lease to expire, and for a takeover.
    private static let trialSeconds: Int = 16

    /// - Returns: false if the domain has no lease, or no trial fits its hosts.
    func tryLeaseTrial() -> Bool {
        guard scenario.workloads[0].spec.placement.data.takesOver, !scenario.hasEarlierHost,
            scenario.hosts > 3, scenario.workloads.allSatisfy(\.spec.placement.conditions.isEmpty),
            number(below: 3) != 0
        else { return false }
        run(seconds: 8)
        guard let home = hosts.first(where: { $0.programs.count == scenario.names.count }),
            case let view = home.view,
            case let leases = home.works.compactMap({
                view.list.takeoverLeaseState(of: $0.workload, hosts: view.hosts)
            }),
            let voters = leases.first?.voters.hosts,
            leases.allSatisfy({ $0.isHeld && $0.voters.hosts == voters })
        else { return false }
        let others: [DomainMachine] = hosts.filter { $0 !== home }
        if !scenario.uninvited.isEmpty {
            expectSurvival(on: home, losing: scenario.uninvited.map { hosts[$0] }, secondsApart: 0)
        } else if voters.count == 3, let spare = others.first(where: { !voters.contains($0.name) }) {
            // The replacement of the first host still seems alive when that host is found to be silent.
            let voter: DomainMachine = others.filter { voters.contains($0.name) }[number(below: 2)]
            expectSurvival(on: home, losing: [voter, spare], secondsApart: 1 + number(below: 2))
        } else if voters.count == 5,
            let companion = others.first(where: { $0.copyRecords(of: volumes).isEmpty })
        {
            expectFormerHomeToWait(home, cutOffWith: companion)
        } else {
            return false
        }
        count(.leaseTrial)
        return true
    }

    private func expectSurvival(on home: DomainMachine, losing lost: [DomainMachine], secondsApart: Int) {
        let programs: [SimulatedProgram] = home.programs
        for host in lost {
            kill(host, seconds: 1_000)
            run(seconds: secondsApart)
        }
        run(seconds: DomainWorld.trialSeconds)
        guard !programs.allSatisfy(\.launcher.isAlive) else { return }
        fail(.keepsRunning, "the loss of \(lost.map(\.name)) stops a service on \(home.name)")
    }

    /// Three voters confirm a takeover. Two of them then fail, and a user on the former home's side declares those two off.
    private func expectFormerHomeToWait(_ home: DomainMachine, cutOffWith companion: DomainMachine) {
        cut([home, companion], seconds: 1_000)
        run(seconds: DomainWorld.trialSeconds)
        let majority: [DomainMachine] = hosts.filter { $0.side != home.side }
        guard let successor = majority.first(where: { $0.programs.count == scenario.names.count }) else {
            return fail(.forecastHolds, "no host of the majority takes over from \(home.name)")
        }
        // A home that had already missed a voter drops it. Two voters are then half of them, which lets the rest continue.
        let view: VolumePlacementView = home.view
        guard
            scenario.names.allSatisfy({
                view.list.takeoverLeaseState(of: $0, hosts: view.hosts)?.voters.hosts.count == 5
            })
        else {
            return
        }
        for host in majority where host !== successor {
            kill(host, seconds: 1_000)
            finish(declareOff(host.name, confirms: true, on: home))
        }
        run(seconds: DomainWorld.trialSeconds)
        guard !home.programs.isEmpty else { return }
        fail(.startsOnNewest, "\(home.name) starts again after \(successor.name) has taken over")
    }
}
