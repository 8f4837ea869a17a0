// The end of each history: all faults end, and a person types only what mesh prints, until every service runs with its copies.

import AgentLogic
import Identity
import Placement
import Primitives
import Workloads

extension DomainWorld {
    private static let roundSeconds = 4
    private static let roundsMaximum = 24
    /// A person waits for so many rounds before deciding about a hold, since a takeover or a repair may end it.
    private static let heldRounds = 6

    /// Boots the hosts, applies the file, and waits for the first copies.
    func begin() {
        run(seconds: 2)
        try? apply(from: hosts[0])
        run(seconds: 6)
        takeImages()
    }

    func heal() {
        trace(nil, "HEALING")
        lossyUntil = 0
        for host in hosts {
            (host.bootsAt, host.cutUntil, host.fullUntil, host.fuse) = (0, 0, 0, nil)
            host.unmounted?.until = 0
        }
        run(seconds: 3)
        let first: Int = ledger.writes.count
        var (held, decisions) = (0, 0)
        for round in 1...DomainWorld.roundsMaximum where outcome.violation == nil {
            let host: DomainMachine = hosts[number(below: hosts.count - 1)]
            startServices(from: host)
            skip(seconds: 60)
            run(seconds: DomainWorld.roundSeconds)
            if isWhole(since: first) { return }
            if round == DomainWorld.roundsMaximum - DomainWorld.heldRounds { removeNewerCopies(from: host) }
            let waiting: VolumeGroup? = host.memory.groups.first { !holds(of: $0, from: host).isEmpty }
            held = waiting == nil ? 0 : held + 1
            guard let waiting, held >= DomainWorld.heldRounds else { continue }
            guard decisions == 0 else { return fail(.recovers, "the printed command has left a hold") }
            (held, decisions) = (0, 1)
            do { try decide(about: waiting, from: host) } catch {
                return fail(.recovers, "the printed command fails: \(error)")
            }
        }
        fail(.recovers, "the services don't run with their copies: \(standing)")
    }

    /// Takes back the person's own orders.
    private func startServices(from host: DomainMachine) {
        for other in hosts {
            let open: String = HostStatus.Duty.open.rawValue
            if case .host(_, let duty, _)? = host.memory.store.orders[PlacementOrder.key(ofHost: other.name)]?
                .subject,
                duty != open
            {
                try? send(.host(other.name, duty: open, labels: [:]), from: host)
            }
        }
        guard host.memory.works.count(where: \.isWanted) < specs.count else { return }
        do { try apply(from: host) } catch HomeChoice.Refusal.newestIsCopy(let held, let name) {
            if let holder = self.host(name) { try? restore(held.volumes[0], from: holder) }
        } catch { trace(host, "can't apply: \(error)") }
    }

    /// Types one of the commands of `HeldVolume.advice`.
    private func decide(about group: VolumeGroup, from host: DomainMachine) throws {
        guard let volume = holds(of: group, from: host).keys.min() else { return }
        let hasCopy: Bool = view(of: host).copies(of: [volume], home: group.home).all.contains {
            $0.held != nil
        }
        let restores: Bool = hasCopy && number(below: 2) == 0
        trace(host, "TYPES mesh volume \(restores ? "restore" : "accept") \(volume)")
        if restores { try restore(volume, from: host) } else { try accept(group, from: host) }
    }

    /// A holder with a copy of a later epoch refuses a running home's offers, and names `mesh volume remove`.
    private func removeNewerCopies(from host: DomainMachine) {
        guard let group = host.memory.groups.first, self.host(group.home)?.isInUse(volumes) == true else {
            return
        }
        for holder in hosts where holder.data.copies.contains(where: { $0.epoch > group.epoch }) {
            trace(holder, "TYPES mesh volume remove")
            (holder.data.copies, holder.data.stores, holder.memory.surveysAt) = ([], [:], 0)
            outcome.counts[.newerCopyRemoved, default: 0] += 1
        }
    }

    /// Whether all services run on their home, and enough other hosts have copies with writes from `first` on.
    private func isWhole(since first: Int) -> Bool {
        guard hosts[0].memory.groups.count == 1, let group = hosts[0].memory.groups.first,
            let home = host(group.home),
            specs.allSatisfy({ home.memory.instances[$0.workload]?.launch.standing == .ready })
        else { return false }
        return volumes.allSatisfy { volume in
            let live: [Int] = home.data.directories[volume]?.writes ?? []
            let holders: Int = hosts.count { other in
                other !== home
                    && other.data.copiedWrites(of: volume).contains {
                        $0.last ?? -1 >= first && live.starts(with: $0)
                    }
            }
            return holders + 1 >= group.copies && live.last ?? -1 >= first
        }
    }

    private var standing: String {
        hosts.map { host in
            let instances: [String] = host.memory.instances.map { "\($0.key) \($0.value.launch.standing)" }
            let copies: [String] = host.data.copies.map { "a copy of epoch \($0.epoch)" }
            let leases: [String] = host.memory.works.compactMap { work in
                let view: VolumeView = view(of: host)
                return work.home != host.name
                    ? nil
                    : view.list.lease(of: work.workload, view.hosts).map { "a lease that is \($0.verdict)" }
            }
            let parts: [[String]] = [instances.sorted(), host.data.directories.keys.sorted(), copies, leases]
            return "\(host.name) has \(Array(parts.joined()))"
        }.joined(separator: "; ")
    }
}
