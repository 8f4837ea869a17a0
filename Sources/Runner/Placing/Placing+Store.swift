// The domain's store: how the placers of several hosts hear of orders, and of each other.
//
// Theory of operation
//
//   All hosts share a state, of a workload like any other: `mesh/hosts`. Its program (StoreRelay) tells this runner what
//   stands there, and writes what it is told. Each host writes its own status there, and an operator's host the orders.
//   Orders that a host has on its disk and doesn't find there, it writes back.
//
//   Nothing is decided before all of the store was read, nor while there is no way to it: a host that hears nobody would
//   take all others for dead.

import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct SharedStore {
    fileprivate static let statusPrefix = "sheet:"
    static let beatKey = "beat"

    /// When the whole store was read, and replicas have had a moment to meet; nil before.
    fileprivate(set) var heardAt: MonotonicTime?
    /// The last status of each other host, including hosts that were given up.
    fileprivate(set) var statuses: [String: HostStatus] = [:]
    fileprivate(set) var beatsAt = MonotonicTime(nanoseconds: 0)
    /// When the host's programs and volumes are looked at next.
    var nextCheckAt = MonotonicTime(nanoseconds: 0)
    fileprivate var beat: UInt64
    /// Whether another host's heartbeat woke the runner.
    fileprivate var hasHeardBeat = false
    fileprivate(set) var otherHostHeardAt: MonotonicTime?
    fileprivate var shown: HostStatus?
    fileprivate var volumesStamp: [Int] = []
    /// Keys of this host's orders that the first reading hasn't come to.
    fileprivate var missing: Set<String> = []
    fileprivate var updates: [(key: String, value: [UInt8])] = []

    init(beat: UInt64) { self.beat = beat }

    mutating func write(_ key: String, _ value: [UInt8]) { updates.append((key, value)) }

    /// Whether the other hosts get messages from this one.
    var isReached: Bool { heardAt != nil }

    /// Sends a message to the hosts that listen now.
    mutating func publish(_ message: [UInt8]) { write(SharedStore.beatKey, message) }

    /// - Parameter isDue: by a key; the others go on waiting.
    mutating func takeUpdates(where isDue: (String) -> Bool) -> [(key: String, value: [UInt8])] {
        defer { updates.removeAll { isDue($0.key) } }
        return updates.filter { isDue($0.key) }
    }

    mutating func leave() { heardAt = nil }

    func decidesAt(after now: MonotonicTime) -> MonotonicTime {
        heardAt.flatMap { $0 > now ? min($0, nextCheckAt) : nil } ?? nextCheckAt
    }
}

extension Placing {
    func enterStore() {
        let keys = Set(allKeys)
        store?.heardAt = nil
        store?.shown = nil
        store?.updates = []
        store?.missing = keys
        reports.hasEntered = true
        seals.sealing.enterStore()
        readKeys()
        isOutdated = true
    }

    /// - Parameter key: empty once all initial entries were delivered.
    func hear(_ key: String, _ value: [UInt8], at now: MonotonicTime, _ log: (String) -> Void) {
        guard key != SharedStore.beatKey else { return hear(beat: value, at: now) }
        guard !reports.take(key, value) else { return }
        if key == SharedStore.statusPrefix + host,
            (try? HostStatus(canonical: value))?.begun == placer.hostStatus.begun
        {
            return
        }
        isOutdated = true
        store?.missing.remove(key)
        if key.isEmpty {
            store?.heardAt = now + Limits.meetingDuration
            for key in store?.missing.sorted() ?? [] {
                if let bytes = bytes(of: key) { store?.write(key, bytes) }
            }
            store?.missing = []
            announceRestoration()
            seals.nextCheckAt = now
        } else if key.hasPrefix(OrderReaders.keyPrefix) {
            seals.sealing.hear(record: value, under: key, at: WallTime.current())
            seals.nextCheckAt = now
        } else if key == HostRestoration.key(of: host) {
            hear(restoration: value)
        } else if key.hasPrefix(SharedStore.statusPrefix) {
            guard let status = seals.sealing.open(status: value),
                key == SharedStore.statusPrefix + status.host
            else {
                log("\(key) can't be read, and that host gets no work from here; install the same mesh there")
                return
            }
            if status.isOfEarlierRelease != (facts.earlier.names[status.host] != nil) {
                seals.nextCheckAt = now
            }
            placer.take(status, at: now)
            runs.ledger.hear(status)
            if status.host == host {
                // An earlier runner has written it, or another machine of this name.
                store?.shown = nil
            } else {
                store?.statuses[status.host] = status
            }
        } else if key.hasPrefix(PlacementOrder.keyPrefix) || key.hasPrefix(PlacementOrder.formerPrefix) {
            guard let bytes = opened(order: value, under: key) else { return }
            do throws(RunnerFailure) { try hear(order: bytes, under: key, at: now) } catch {
                log("\(key) isn't followed: \(error)")
            }
        }
    }

    private func hear(beat value: [UInt8], at now: MonotonicTime) {
        guard let fields = try? CBORFields(array: CBOR(canonical: value)) else { return }
        if let key = fields[0]?.asText, let record = fields[1]?.asBytes, reports.take(key, record) { return }
        guard let host = fields[0]?.asText, let beat = fields[1]?.asUnsigned else {
            return leases.hear(fields)
        }
        if let mark = fields[5].flatMap({ try? RunMark($0) }), host == self.host, clones?.hear(mark) == true {
            store?.beatsAt = now
        }
        if clones?.isClone == true { isOutdated = true }
        if placer.hear(host, beat: beat, of: fields[4]?.asUnsigned, Placing.usages(fields[2]), at: now) {
            isOutdated = true
            seals.nextCheckAt = now
        }
        reports.hear(fields[3], of: host)
        store?.hasHeardBeat = true
        if host != self.host { store?.otherHostHeardAt = now }
    }

    /// Sends this host's heartbeat, if it is due.
    func beat(at now: MonotonicTime) {
        guard var store else { return }
        defer { self.store = store }
        // Hosts align their heartbeats, so that each wakes once for all of them.
        let slack = store.hasHeardBeat ? Limits.heartbeatInterval / 4 : .milliseconds(0)
        store.hasHeardBeat = false
        guard store.beatsAt <= now + slack else { return }
        store.beat += 1
        store.beatsAt = now + placer.heartbeatInterval
        measurePressure(at: now)
        let stamp = VolumeUses.stamp(paths)
        if stamp != store.volumesStamp {
            store.volumesStamp = stamp
            store.nextCheckAt = now
            isOutdated = true
        }
        let extras: [CBOR] = [
            Placing.item(placer.usages), reports.own?.item ?? .null, .unsigned(placer.hostStatus.begun),
            clones?.own.item ?? .null,
        ]
        store.write(SharedStore.beatKey, CBOR.array([.text(host), .unsigned(store.beat)] + extras).encoded())
    }

    func showStatus() {
        guard store != nil, store?.shown != placer.hostStatus else { return }
        store?.shown = placer.hostStatus
        // Ahead of an order, so that all know which host has it already, or was asked to follow it.
        let status = sealedStatus
        store?.updates.insert((SharedStore.statusPrefix + host, status), at: 0)
    }
}

extension Limits {
    /// The time that replicas of the store have to find each other, before one that has just begun believes what it hears.
    static let meetingDuration = MonotonicTime.Duration.seconds(1)
}
