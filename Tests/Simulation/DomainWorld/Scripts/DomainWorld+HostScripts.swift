// The scripts in which hosts fail, fill up, or return with other disks.

import AgentLogic
import HostClient
import Placement
import Planning
import Workloads

extension DomainWorld {
    func breakMove(isCut: Bool) {
        let (source, target): (DomainMachine, DomainMachine) = (home, hosts[(home.index + 1) % hosts.count])
        let program: SimulatedProgram? = source.programs.first
        let command: SimulatedProcess = move(volumes[0], to: target.name, on: target)
        program?.whenSignalled = { [unowned self] in
            if isCut { cut([target], seconds: 1_000) } else { command.kill() }
        }
        expect("the stop") { program?.launcher.isAlive == false }
        expect("a new start at the home") { source.isInUse(volumes) }
    }

    func bootOlderWithoutHolder() {
        takeImages()
        run(seconds: 3)
        let (home, holder): (DomainMachine, DomainMachine) = (home, awaitCopy())
        let copied: Int? = copies(of: volumes[0], on: holder).first?.last
        kill(holder, seconds: 1_000)
        // The third host's store would tell the home of that copy.
        for host in hosts where host !== home { kill(host, seconds: 1_000) }
        take(DomainStep(.setHostBack, on: home, seconds: 2))
        expect("a start on the older data") { home.isInUse(volumes) }
        holder.bootsAt = 0
        run(seconds: 5)
        _ = awaitCopy()
        expect("the newer copy being set aside") {
            holder.volumesAside.contains { $0.log?.last == copied }
        }
    }

    func bootOlderAfterWrongClock() {
        let other: DomainMachine = hosts[(home.index + 1) % hosts.count]
        for kind in [DomainStep.Kind.bootAhead, .setHostBack] {
            take(DomainStep(kind, on: other, seconds: 6))
            run(seconds: 16)
        }
        expect("the restored host being heard") { home.view.isAlive(other.name) }
    }

    func openAfterDeclaringOff() {
        let holder: DomainMachine = awaitCopy()
        let other: DomainMachine = firstHost(besides: home, holder)
        cut([other], seconds: 12)
        run(seconds: 8)
        finish(declareOff(other.name, confirms: true, on: home))
        run(seconds: 20)
        // The repair after this cut delivers the order and the new status in any sequence.
        cut([other], seconds: 1)
        finish(set(other.name, to: .open, on: other))
        expect("the opened host being heard", within: 6) {
            hosts.allSatisfy { $0.view.isAlive(other.name) }
        }
    }

    func bootWithoutData() {
        let (former, holder): (DomainMachine, DomainMachine) = (home, awaitCopy())
        let copied: [Int] = copiedWrites(of: volumes[0], on: holder)
        take(DomainStep(.emptyDisk, on: former, seconds: 1))
        expect("a takeover with the copied writes") {
            holder.isInUse(volumes) && log(of: volumes[0], on: holder).starts(with: copied)
        }
    }

    func loseHomeOfSharedVolume() {
        // After the move, the volume's lineage names the home as a former holder of a copy.
        finish(move(volumes[0], to: awaitCopy().name, on: home))
        run(seconds: 3)
        let holder: DomainMachine = awaitCopy()
        killRunner(on: holder)
        run(seconds: 12)
        kill(home, seconds: 1_000)
        expect("a takeover") { !holder.programs.isEmpty }
        expect("the start of both services", within: 2) { holder.programs.count == 2 }
    }

    func loseHomeAfterWrites() {
        finish(stop([scenario.names[1]], on: home))
        let (former, holder): (DomainMachine, DomainMachine) = (home, awaitCopy())
        let written: [Int] = log(of: "shop/data", on: former)
        former.disks.data.syncAll()
        kill(former, seconds: 1_000)
        run(seconds: 8)
        finish(declareOff(former.name, confirms: true, on: holder))
        expect("a start on the copy") { holder.isInUse(["shop/data"]) }
        former.bootsAt = 0
        expect("the removal of the former volumes", within: 60) {
            volumes.allSatisfy { former.directory(of: $0) == nil }
        }
        expect("only the changed volume being set aside", within: 0) {
            former.volumesAside.map { $0.log.map(Array.init) } == [written]
        }
    }

    func bootWithOlderThenEmptyVolume() {
        takeImages()
        run(seconds: 3)
        let (former, holder): (DomainMachine, DomainMachine) = (home, awaitCopy())
        let third: DomainMachine = firstHost(besides: former, holder)
        let copied: [Int] = copiedWrites(of: "shop/data", on: holder)
        take(DomainStep(.setHostBack, on: former, seconds: 2))
        expectBlockedVolume(on: former, seenFrom: third)
        expectSuccess(of: restore("shop/data", on: third))
        expectStart(on: holder, with: copied)

        let next: DomainMachine = awaitCopy()
        let kept: [Int] = copiedWrites(of: "shop/data", on: next)
        take(DomainStep(.emptyDirectory, on: holder, seconds: 2))
        expectBlockedVolume(on: holder, seenFrom: third)
        expectSuccess(of: accept("shop/data", on: third))
        expect("a start without the earlier writes") {
            holder.isInUse(volumes) && !log(of: "shop/data", on: holder).contains(where: kept.contains)
        }
        skip(seconds: 60)
        expect("the copy being set aside") {
            next.volumesAside.contains { $0.log?.starts(with: kept) == true }
        }
    }

    private func expectBlockedVolume(on host: DomainMachine, seenFrom viewer: DomainMachine) {
        expect("the volume being blocked") {
            viewer.view.status(of: host.name)?.details.lineages?["shop/data"]?.hold != nil
        }
        run(seconds: 5)
        expect("the service waiting", within: 0) { !hosts.contains { $0.isInUse(volumes) } }
    }

    func drainOntoFullDisks() {
        let source: DomainMachine = home
        let others: [DomainMachine] = hosts.filter { $0 !== source }
        let program: SimulatedProgram? = source.programs.first
        program?.whenSignalled = { [unowned self] in
            for other in others { other.fullUntil = time + 1_000 }
        }
        expectFailure(of: set(source.name, to: .drained, on: others[0]))
        expect("the stop", within: 0) { program?.launcher.isAlive == false }
        expectStart(on: source, with: log(of: "shop/data", on: source))
        kill(source, seconds: 2)
        expectStart(on: source, with: log(of: "shop/data", on: source))

        expectSuccess(of: stop(scenario.names, on: source))
        for other in others { kill(other, seconds: 1_000) }
        run(seconds: 8)
        expectFailure(of: set(source.name, to: .drained, on: source))
    }

    /// Repeats the fault at each durable step of the holder, until a transfer is complete before the fault.
    func breakTransfers(isCut: Bool) {
        let (source, holder): (DomainMachine, DomainMachine) = (home, awaitCopy())
        kill(firstHost(besides: source, holder), seconds: 10_000)
        for step in 0..<100 where outcome.violation == nil {
            let copied: [Int] = copiedWrites(of: "shop/data", on: holder)
            var hasStruck: Bool = false
            holder.fuse = Fuse(steps: step) { [unowned self] in
                hasStruck = true
                trace(holder, "has a fault before step \(step) of a transfer")
                if isCut { cut([holder], seconds: 3) } else { holder.fullUntil = time + 3 }
            }
            skip(seconds: 60)
            expect("the end of a transfer") {
                isAtRest && (hasStruck || copiedWrites(of: "shop/data", on: holder) != copied)
            }
            holder.fuse = nil
            guard hasStruck else { return expect("a fault during a transfer", within: 0) { step > 2 } }
            expect("the older copy's writes", within: 0) {
                holder.instances.contains { $0.isCommitted && $0.log.starts(with: copied) }
            }
            run(seconds: 3)
            _ = awaitCopy()
        }
    }

    func loseUninvitedHosts() {
        _ = awaitCopy(of: ["shop/data"])
        let program: SimulatedProgram? = home.programs.first
        for index in scenario.uninvited { kill(hosts[index], seconds: 1_000) }
        run(seconds: 8)
        expectSuccess(of: apply(on: hosts[0]))
        run(seconds: 8)
        expect("the first program still running", within: 0) { program?.launcher.isAlive == true }
        expect("the new service", within: 0) { hosts.contains { $0.isInUse(["shop/files"]) } }
    }
}
