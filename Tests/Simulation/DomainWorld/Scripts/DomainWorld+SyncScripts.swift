// The scripts with synchronous copies. The invariants check that no acknowledged write is lost.

import AgentLogic
import Placement
import Workloads

extension DomainWorld {
    /// Returns the host whose copy the voters know as in sync, or without a lease the home does.
    private func awaitSync() -> DomainMachine {
        var holder: DomainMachine? {
            guard let group = home.groups.first, home.view.syncStatus(of: group)?.phase == .inSync else {
                return nil
            }
            let name: String? =
                group.takesOver
                ? home.view.copyForAutomaticFailover(of: group)?.host
                : home.view.syncStatus(of: group)?.copies.first?.host
            return name.flatMap(host)
        }
        expect("a copy in sync") { holder != nil }
        run(seconds: 3 + number(below: 3))
        expect("a copy that stays in sync") { holder != nil }
        return holder ?? hosts[1]
    }

    private var acknowledgedWrites: Int { ledger.writes.count(where: \.isAcknowledged) }

    private func expectAcknowledgement(_ subject: String, within seconds: Int = 40) {
        let known: Int = acknowledgedWrites
        expect(subject, within: seconds) { acknowledgedWrites > known }
    }

    func isolateSyncHome() {
        let (holder, former): (DomainMachine, DomainMachine) = (awaitSync(), home)
        // The copy's link stalls first, so that the server gives up on the copy well before the lease ends.
        cut([holder], seconds: 2)
        run(seconds: 2)
        cut([former], seconds: 1_000)
        expect("a takeover") { hosts.contains { $0 !== former && $0.isInUse(volumes) } }
    }

    func loseHomeWhileAlone() {
        let (holder, former): (DomainMachine, DomainMachine) = (awaitSync(), home)
        let third: DomainMachine = firstHost(besides: former, holder)
        expectSuccess(of: set(third.name, to: .cordoned, on: former))
        kill(holder, seconds: 1_000)
        run(seconds: 1)
        expectAcknowledgement("a write without the copy", within: 8)
        kill(former, seconds: 1_000)
        holder.bootsAt = 0
        run(seconds: 30)
        expect("the service waiting", within: 0) { !hosts.contains { $0.isInUse(volumes) } }
    }

    func continueAloneDuringTakeover() {
        let (holder, former): (DomainMachine, DomainMachine) = (awaitSync(), home)
        expectSuccess(of: set(firstHost(besides: former, holder).name, to: .cordoned, on: former))
        var successor: DomainMachine?
        // The takeover's order stays on the host that wrote it, while the home returns.
        ledger.beforeHomeChange = { [unowned self] writer in
            successor = writer
            cut([writer, holder], seconds: 1_000)
            former.cutUntil = 0
        }
        cut([former], seconds: 1_000)
        expect("the order of a takeover") { successor != nil }
        guard successor === holder else { return }
        run(seconds: 1)
        expectAcknowledgement("a write without the copy")
        // The adopted copy lies unused for long enough that its host would examine it.
        run(seconds: 10)
        kill(former, seconds: 1_000)
        holder.cutUntil = 0
        run(seconds: 30)
        expect("the service waiting", within: 0) { !hosts.contains { $0.isInUse(volumes) } }
        let written: [Int] = log(of: volumes[0], on: former)
        former.bootsAt = 0
        expectStart(on: former, with: written)
    }

    func loseCopiesUnderStrict() {
        let (holder, source): (DomainMachine, DomainMachine) = (awaitSync(), home)
        for other in hosts where other !== source { kill(other, seconds: 1_000) }
        run(seconds: 2)
        let known: Int = acknowledgedWrites
        run(seconds: 15)
        expect("syncs waiting", within: 0) {
            acknowledgedWrites == known && source.programs.contains { !$0.pending.isEmpty }
        }
        holder.bootsAt = 0
        expectAcknowledgement("the waiting sync returning")
        kill(holder, seconds: 1_000)
        run(seconds: 5)
        expectSuccess(of: stop(scenario.names, on: source))
        expect("the stop", within: 0) { source.programs.isEmpty }
    }
}
