// The scripts in which the project's file changes.

import AgentLogic
import Applications
import HostClient
import HostSupport
import Orders
import Placement
import Planning
import Volumes
import Workloads

extension DomainWorld {
    func loseHomeBeforeNewVolumeIsCopied() {
        let (former, holder): (DomainMachine, DomainMachine) = (home, awaitCopy(of: ["shop/data"]))
        let copied: [Int] = copiedWrites(of: "shop/data", on: holder)
        for other in hosts where other !== former { other.fullUntil = time + 1_000 }
        expectSuccess(of: apply(on: former))
        expect("a forecast of the earlier copy") {
            guard let status = holder.view.status(of: former.name),
                case .waitsForConsent(holder.name, _, ["shop/files"])? = HostLossForecast(
                    losing: status, holder.groups, holder.view
                ).lines.first?.outcome
            else { return false }
            return true
        }
        kill(former, seconds: 1_000)
        for other in hosts { other.fullUntil = 0 }
        run(seconds: 8)
        for _ in 0..<2 { expectSuccess(of: label(former.name, on: holder)) }
        expect("both labels of the lost host", within: 0) {
            if case .host(_, _, let labels)? = holder.order(ofHost: former.name)?.subject {
                labels.count == 2
            } else {
                false
            }
        }
        finish(declareOff(former.name, confirms: true, on: holder))
        run(seconds: 5)
        expect("the service waiting for consent", within: 0) { holder.programs.isEmpty }
        let consent: SimulatedProcess = type(
            "hosts drain \(former.name) --off --accept-age 1h shop/db", as: .lostHome, on: holder
        ) { hosts in
            let lost = try LostHostFailover(former.name, empty: [], accepted: [("1h", "shop/db")], hosts)
            UserNotices.send(try lost.declareHostLost(isConfirmed: false, hosts).failures)
        }
        expectSuccess(of: consent)
        expectStart(on: holder, with: copied)
    }

    func loseHomeAfterRemovingService(isCopiedAgain: Bool) {
        let (former, holder): (DomainMachine, DomainMachine) = (home, awaitCopy())
        let files: [Int] = copiedWrites(of: "shop/files", on: holder)
        expectSuccess(of: remove([scenario.names[1]], on: former))
        if isCopiedAgain { _ = awaitCopy(of: ["shop/data"]) }
        let rows: [Int] = copiedWrites(of: "shop/data", on: holder)
        kill(former, seconds: 1_000)
        run(seconds: 8)
        expectSuccess(of: declareOff(former.name, confirms: true, on: holder))
        expectStart(on: holder, with: rows)
        // The remaining service may have written since the removed service's last copy.
        ledger.mayDifferInTime = true
        expectFailure(of: apply(on: holder))
        expectSuccess(of: declareOff(former.name, confirms: true, on: holder))
        expectStart(on: holder, with: files, in: "shop/files")
    }

    func shareVolumesOfTwoHosts() {
        let (first, second): (DomainMachine, DomainMachine) = (home, firstHost(besides: home))
        let others: [String] = hosts.filter { $0 !== second }.map(\.name)
        func applyWeb(_ volumes: [String], barredFrom barred: [String] = []) -> SimulatedProcess {
            apply(scenario.workloads(mounting: [["data"], volumes], barringSecondFrom: barred), on: first)
        }
        expectSuccess(of: applyWeb([], barredFrom: others))
        expectSuccess(of: applyWeb(["data"]))
        expect("both services beside the data") { first.programs.count == 2 && second.programs.isEmpty }

        expectSuccess(of: remove([scenario.names[1]], on: first))
        expectSuccess(of: applyWeb(["files"], barredFrom: others))
        run(seconds: 3)
        let files: [Int] = log(of: "shop/files", on: second)
        expectFailure(of: apply(on: first))
        expectSuccess(of: applyWeb(["files"]))
        expectSuccess(of: move("shop/files", to: first.name, on: first))
        expectSuccess(of: apply(on: first))
        expectStart(on: first, with: files, in: "shop/files")
    }

    func rollBackToVersionWithVolume() {
        let former: DomainMachine = home
        let withoutVolume: [WorkloadToApply] = scenario.workloads(mounting: [[]], barringSecondFrom: [])
        let copied: [Int] = copiedWrites(of: "shop/data", on: awaitCopy())
        let failing: SimulatedProcess = apply(withoutVolume, on: hosts[0])
        expect("the end of an apply whose programs fail") {
            for program in hosts.flatMap(\.programs) where program.spec.volumes.isEmpty {
                program.exitCode = 1
            }
            return failing.exitCode != nil
        }
        expectFailure(of: failing)
        expectStart(on: former, with: copied)
        _ = awaitCopy()

        expectSuccess(of: apply(withoutVolume, on: hosts[0]))
        let written: [Int] = log(of: "shop/data", on: former)
        expectSuccess(
            of: plan("rollback", .change(.rollback, WorkloadSelection(scenario.names)), on: hosts[1]))
        expectStart(on: former, with: written)
        _ = awaitCopy()
    }
}
