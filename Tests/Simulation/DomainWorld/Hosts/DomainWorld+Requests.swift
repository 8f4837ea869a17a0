// The answers of a host's runner and node to the product's clients. Follows `Runner+Requests` and `Runner+Batches`.

import AgentLogic
import Identity
import Orders
import Placement
import Primitives
import SidecarProtocol
import Workloads

extension DomainWorld {
    func answerAsRunner(_ bytes: [UInt8], at socket: SocketEnd, for process: SimulatedProcess) {
        let host: DomainMachine = process.host
        let answer: RunnerAnswer
        let request: RunnerRequest = try! RunnerRequest(canonical: bytes)
        switch request {
        case .place, .commit, .watch, .stage: if interrupts(process) { return }
        default: break
        }
        switch request {
        case .own(.order(.domainStore)): answer = .order([])
        case .own(.order), .own(.formerOrder), .formerOrder: answer = .order(nil)
        case .own(.hosts): answer = .hosts([])
        case .own(.placed): answer = .placed(PlacedList())
        case .own, .placeFormer, .stageFormer: answer = .done
        case .list: answer = .list([])
        case .order(let name): answer = .order(host.memory.store.orders[PlacementOrder.key(of: name)]?.bytes)
        case .placed: answer = .placed(list(of: host))
        case .hosts:
            answer = .hosts(
                viewedHosts(of: host).filter { _ in isHeard(host) }.map {
                    PlacedHost(hostStatus: $0.hostStatus.encoded(), isAlive: $0.isAlive)
                })
        case .watch(let revision):
            guard revision != host.memory.watchedRevision else { return host.memory.watchers.append(socket) }
            answer = .revision(host.memory.watchedRevision)
        case .place(let order): answer = take([order], on: host, by: process.origin)
        case .stage(let order, let expected):
            socket.staged.append((order, expected))
            answer = .done
        case .commit:
            answer = commit(socket.staged, on: host, by: process.origin)
            socket.staged = []
        default: preconditionFailure("the world's runner doesn't know \(request)")
        }
        socket.inbox.append(.init(bytes: LengthPrefix.frame(answer.encoded())[...]))
    }

    private func commit(
        _ batch: [(bytes: [UInt8], expected: UInt64)], on host: DomainMachine, by origin: DomainLedger.Origin
    ) -> RunnerAnswer {
        for (bytes, expected) in batch {
            guard let order = PlacementOrder(accepted: bytes),
                order.mayReplace(host.memory.store.orders[order.key]?.order, expecting: expected)
            else { return .outdated("") }
        }
        return take(batch.map(\.bytes), on: host, by: origin)
    }

    /// Answers the connections that wait for a change, and wakes the agent.
    func notifyWatchers(of host: DomainMachine) {
        let state: [Int] =
            [host.memory.revision, isHeard(host) ? 1 : 0]
            + hosts.map { host.memory.placer.isAlive($0.name, at: now) ? 1 : 0 }
        guard state != host.memory.watched else { return }
        (host.memory.watched, host.memory.isAgentDue) = (state, true)
        host.memory.watchedRevision += 1
        let frame: [UInt8] = LengthPrefix.frame(RunnerAnswer.revision(host.memory.watchedRevision).encoded())
        for socket in host.memory.watchers where !socket.isEnded {
            socket.inbox.append(.init(bytes: frame[...]))
        }
        host.memory.watchers = []
    }

    /// The only request to the node is for its list of hosts.
    func answerAsNode(at socket: SocketEnd, on host: DomainMachine) {
        let known: [KnownHost] = host.disks.seen.sorted { $0.key < $1.key }.map { name, time in
            var other = KnownHost(
                name: name, issuerKeyID: [UInt8](repeating: 0, count: 16), at: WallTime(seconds: 1))
            other.lastSeen = WallTime(seconds: Int64(time))
            return other
        }
        socket.inbox.append(.init(bytes: LengthPrefix.frame(NodeMessage.hosts(known).encoded())[...]))
    }

    private func viewedHosts(of host: DomainMachine) -> [ViewedHost] {
        host.memory.placer.allHosts.map {
            ViewedHost(hostStatus: $0, isAlive: host.memory.placer.isAlive($0.host, at: now))
        }
    }

    private func list(of host: DomainMachine) -> PlacedList {
        var list = PlacedList()
        (list.host, list.isHeard, list.works) = (host.name, isHeard(host), host.memory.works)
        let present: [String] = host.memory.placer.allHosts.map(\.host)
        list.formerHosts = hosts.filter { !present.contains($0.name) }
            .compactMap { host.memory.store.statuses[$0.name]?.encoded() }
        return list
    }

    /// The domain as a person sees it on this host.
    func view(of host: DomainMachine) -> VolumeView {
        VolumeView(list(of: host), hosts: viewedHosts(of: host), seen: host.disks.seen, now: wallSeconds)
    }
}
