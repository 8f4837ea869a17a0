// The network between the runners: the eventual state of `mesh/hosts`, and its messages. Nothing here interprets an order.
//
// Each replica is a map in which the last write wins. A write is sent to the connected hosts at once, and may be late or lost.
// Connected replicas repair their differences every second. `GossipScenarioTests` covers the product's own replicas.

import Identity
import Orders
import Placement
import Primitives
import Workloads

struct StoreReplica {
    struct Entry {
        let value: [UInt8]
        /// A later write has a higher number.
        let number: Int
    }

    var entries: [String: Entry] = [:]
    /// Changes with each entry.
    var revision: Int = 0
    /// The revision that is on the disk.
    var savedRevision: Int = 0
    /// The revisions of the other hosts' replicas that this replica has merged.
    var merged: [Int: Int] = [:]
}

extension DomainWorld {
    private static let replicaPath: String = paths.stateDataDirectory(.domainStore) + "/replica"
    private static let messageKey: String = "beat"
    private static let routeKey: String = "route"

    /// Acts as `DomainStoreRelayProgram` and its sidecar, until the runner disconnects.
    func runRelay(as process: SimulatedProcess) -> Int32 {
        let (host, socket): (DomainMachine, SocketEnd) = (process.host, SocketEnd())
        _ = process.add(OpenFile(socket: socket))
        guard (try? process.connect(socket, to: DomainWorld.paths.runnerSocket)) != nil else { return 1 }
        let file: Inode? = try? process.find(DomainWorld.replicaPath).inode
        let index: Int? = file.flatMap { Int(String(decoding: $0.current.content, as: UTF8.self)) }
        host.replica = StoreReplica(entries: index.map { savedReplicas[$0] } ?? [:], revision: nextNumber())
        (host.relay, host.relayProcess) = (socket, process)
        tell(.relay, host)
        for (key, entry) in host.replica.entries { tell(.told(key: key, value: entry.value), host) }
        tell(.told(key: "", value: []), host)
        after(milliseconds: number(below: 500)) { [unowned self] in
            for other in hosts where other !== host {
                repair(host, from: other)
                repair(other, from: host)
            }
        }
        while process.wait(until: { socket.hasInput }), !process.isKilled, !socket.inbox.isEmpty {
            var bytes: [UInt8] = Array(socket.inbox.removeFirst().bytes)
            while let frame = try! LengthPrefix.takeFrame(from: &bytes, atMost: .max) {
                if case .tell(let key, let value) = try! RunnerResponse(canonical: frame) {
                    publish(value, under: key, from: host)
                }
            }
        }
        saveReplica(of: host)
        return 0
    }

    private func tell(_ request: RunnerRequest, _ host: DomainMachine) {
        guard host.hasRelay else { return }
        host.relay?.peer?.inbox.append(.init(bytes: LengthPrefix.frame(request.encoded())[...]))
    }

    private func publish(_ given: [UInt8], under key: String, from host: DomainMachine) {
        guard key != DomainWorld.routeKey else { return }
        let entry = StoreReplica.Entry(value: host.isEarlier ? earlier(given) : given, number: nextNumber())
        for other in hosts where areLinked(host, other) {
            if other !== host, time < lossyUntil, number(below: 8) == 0 { continue }
            guard other !== host, number(below: 16) == 0 else {
                deliver(entry, under: key, to: other)
                continue
            }
            after(milliseconds: number(below: 200)) { [unowned self] in
                if areLinked(host, other) { deliver(entry, under: key, to: other) }
            }
        }
    }

    private func deliver(_ entry: StoreReplica.Entry, under key: String, to host: DomainMachine) {
        guard host.hasRelay else { return }
        if key != DomainWorld.messageKey {
            guard host.replica.entries[key]?.number ?? 0 < entry.number else { return }
            (host.replica.entries[key], host.replica.revision) = (entry, nextNumber())
        }
        tell(.told(key: key, value: entry.value), host)
    }

    func repair(_ host: DomainMachine, from other: DomainMachine) {
        guard areLinked(host, other), host.hasRelay, other.hasRelay else { return }
        host.disks.seen[other.name] = wallSeconds
        guard host.replica.merged[other.index] != other.replica.revision else { return }
        host.replica.merged[other.index] = other.replica.revision
        for (key, entry) in other.replica.entries { deliver(entry, under: key, to: host) }
    }

    /// The file holds an index into `savedReplicas`, so the replica shares the fate of the disk.
    func saveReplica(of host: DomainMachine) {
        guard host.isUp, !isFull(host), host.replica.savedRevision != host.replica.revision else { return }
        host.replica.savedRevision = host.replica.revision
        put(Array("\(savedReplicas.count)".utf8), at: DomainWorld.replicaPath, in: host.root)
        savedReplicas.append(host.replica.entries)
    }

    /// Removes the fields that 0.2.0 lacks from a host status, and leaves other values unchanged.
    private func earlier(_ value: [UInt8]) -> [UInt8] {
        guard var status = try? HostStatus(canonical: value) else { return value }
        let blank = HostStatus.Details()
        (status.details.operates, status.details.machine) = (blank.operates, blank.machine)
        (status.details.generation, status.details.lineages) = (blank.generation, blank.lineages)
        return status.encoded()
    }
}
