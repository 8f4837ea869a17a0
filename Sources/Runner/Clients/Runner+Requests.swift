// The runner's answers to `mesh`.

import Glibc
import Placement
import Primitives
import SidecarProtocol

extension Runner {
    func answer(_ request: RunnerRequest) -> RunnerAnswer {
        do throws(RunnerFailure) {
            switch request {
            case .list: return .list(reports())
            case .keep(let bytes, let restarts):
                guard let wish = try? Wish(canonical: bytes) else {
                    throw RunnerFailure(
                        "the spec is of another version", fix: "install mesh and mesh-runner together")
                }
                try keep(wish, restarts: restarts)
            case .forget(let name): try order(.remove(name))
            case .restart(let slot):
                guard keeper.kept[slot]?.isWanted == true else {
                    throw RunnerFailure("\(slot) doesn't run on this host", fix: "see mesh ps")
                }
                carryOut(keeper.restart(slot, at: Runner.now()))
            case .takePart: if placing == nil { try takePart() }
            case .own(let request): return try answer(request, own)
            // The host takes no part in a domain.
            case .placed where placing == nil: return .done
            default:
                guard let placing else {
                    throw RunnerFailure("this host decides for itself alone", fix: "invite another one first")
                }
                return try answer(request, placing)
            }
            return .done
        } catch { return .refused(error.what, fix: error.fix) }
    }

    private func answer(_ request: RunnerRequest, _ placing: Placing) throws(RunnerFailure) -> RunnerAnswer {
        let now = Runner.now()
        switch request {
        case .place(let bytes): try accept(bytes, placing)
        case .placeFormer(let bytes): try placing.acceptFormer(bytes, at: now)
        case .order(let name): return .order(placing.bytes(of: PlacementOrder.key(of: name)))
        case .formerOrder(let name): return .order(placing.formerOrders[PlacementOrder.key(of: name)])
        case .orderAfter(let key):
            return placing.order(after: key).map { .tell(key: $0.key, value: $0.value) } ?? .done
        case .hosts: return .hosts(placing.hosts(at: now))
        case .placed: return .placed(placing.placed(at: now))
        default: throw RunnerFailure("unknown request", fix: "install mesh and mesh-runner together")
        }
        return .done
    }

    // MARK: Orders

    /// Runs one of mesh's own workloads on this host.
    ///
    /// - Parameter restarts: a program that runs by an earlier spec is started anew; else it takes this one over.
    func keep(_ wish: Wish, restarts: Bool) throws(RunnerFailure) {
        var (wish, turn) = (wish, UInt64(0))
        if case .run(let former, _, let last)? = own.order(of: wish.workload)?.subject {
            wish.statedLaunchVersion = former.launchVersion
            turn = restarts ? last + 1 : last
        }
        try order(.run(wish, isStopped: false, turn: turn))
    }

    private func order(_ subject: PlacementOrder.Subject) throws(RunnerFailure) {
        try accept(PlacementOrder(domain: nil, issuedAt: Runner.wall(), subject: subject).unsigned(), own)
    }

    private func accept(_ bytes: [UInt8], _ placing: Placing) throws(RunnerFailure) {
        if placing.scope == .host, let wish = (try? PlacementOrder(unsigned: bytes))?.wish {
            try refuseExcess(wish)
        }
        let isFirst = PlacementOrder(accepted: bytes)?.wish.map { placing.works[$0.workload] == nil } == true
        let order = try acceptRecording(bytes, placing)
        if placing.scope == .domain, isFirst, let wish = order.wish { handOver(wish) }
        settle()
        guard placing.scope == .host, case .run(let wish, false, _) = order.subject, !wish.schedule.isSet
        else { return }
        // Applied again, a program that has ended is started at once.
        for entry in keeper.instances(of: wish.workload)
        where entry.isWanted && entry.phase.process == nil && entry.placement.scope == .host
            && entry.placement.version == own.works[wish.workload]?.version
        {
            carryOut(keeper.restart(entry.slot, at: Runner.now()))
        }
    }

    private func refuseExcess(_ wish: Wish) throws(RunnerFailure) {
        let count = if case .number(let number) = wish.place.count { Int(clamping: number) } else { 1 }
        guard
            keeper.kept.keys.count(where: { $0.workload != wish.workload }) + count
                > Limits.keptWorkloadsMaximum
        else { return }
        throw RunnerFailure(
            "\(Limits.keptWorkloadsMaximum) workloads are managed already", fix: "remove some by mesh rm")
    }

    /// An operator of this host has made one of its own workloads the domain's. The instances go on.
    private func handOver(_ wish: Wish) {
        guard own.order(of: wish.workload)?.wish?.launchVersion == wish.launchVersion else { return }
        for entry in keeper.instances(of: wish.workload) where entry.placement.scope == .host {
            var placement = entry.placement
            placement.scope = .domain
            try? files.at(entry.slot.number).save(entry.wish, isWanted: entry.isWanted, by: placement)
            carryOut(keeper.update(entry.slot, to: entry.wish, by: placement, at: Runner.now()))
        }
        own.release(wish.workload)
    }

    // MARK: The domain

    /// Starts the workload whose state all hosts share, and keeps it from now on.
    private func takePart() throws(RunnerFailure) {
        let domain = try Placing(domain: files.paths, log: log)
        let configuration = """
            mesh: 1
            workload: \(WorkloadName.domainStore.name)
            namespace: \(WorkloadName.domainStore.namespace)
            command: ["\(try RunnerProgram.ownPath())", "place", "\(files.paths.runnerSocket)"]
            sockets: ["\(files.paths.runnerSocket)"]
            consistency: eventual
            memory: 64MiB

            """
        var wish = Wish(
            workload: WorkloadName.domainStore, configuration: Array(configuration.utf8), source: "mesh",
            folder: "/")
        wish.keepsLog = true
        try keep(wish, restarts: true)
        placing = domain
    }

    /// The host has left its domain, and may take part in another one.
    func leaveDomain() {
        placing = nil
        gateway = GatewayWatch()
        for entry in keeper.kept.values where entry.placement.scope == .domain && entry.phase.process == nil {
            end(entry, isStop: false, at: Runner.now())
        }
    }
}
