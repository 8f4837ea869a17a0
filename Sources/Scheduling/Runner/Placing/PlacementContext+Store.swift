// The domain's store, through which placers exchange orders and statuses.
//
// Theory of operation
//
//   All hosts share the state of an ordinary workload, `mesh/hosts`. Its program (`DomainStoreRelayProgram`) forwards entries to
//   and from this runner. Each host writes its own status, and an operator's host writes the orders. A host writes back any order
//   that is on its disk but missing from the store.
//
//   Nothing is decided until the whole store has been read, or while it is unreachable: a host that receives no heartbeats would
//   consider all others dead.

import Orders
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct DomainStoreState {
    fileprivate static let statusPrefix = "sheet:"
    static let beatKey = "beat"
    /// The key of a message that names the sender and the recipients of the next message; see `PublishedMessageRoutes`. The
    /// program that connects the runner to the shared store also sends this key, to announce that it supports such messages.
    static let routeKey = "route"

    /// The first field of a message in which one host tells another: "this is the latest start time that I know for your runner".
    fileprivate static let laterRunTag: CBOR = .unsigned(81)

    /// Returns whether values under this key are published as messages instead of being stored.
    static func isTransientMessageKey(_ key: String) -> Bool { key == beatKey || key == routeKey }

    /// The time from which this host counts as in sync with the shared store. Nil until the whole store has been read, and again
    /// after a disconnection. This time is set shortly after the end of the read, to give the store's replicas a moment to
    /// connect to each other.
    fileprivate(set) var syncedAt: MonotonicTime?
    /// The last status of each other host, including hosts that were removed from the domain.
    fileprivate(set) var statuses: [String: HostStatus] = [:]
    /// When the host's programs and volumes are checked next.
    var nextCheckAt = MonotonicTime(nanoseconds: 0)
    fileprivate var hasRoutes = false
    /// The alert report that this host sent in its last heartbeat.
    fileprivate var sentReport: HostAlertReport?
    /// The earliest time at which this host may write its status to the shared store again, unless a deployment order is queued.
    fileprivate(set) var nextPublishAt = MonotonicTime(nanoseconds: 0)
    fileprivate(set) var otherHostHeardAt: MonotonicTime?
    fileprivate var shown: HostStatus?
    /// The store keys of deployment orders that this host has, but that the initial read of the shared store hasn't returned yet.
    fileprivate var missing: Set<String> = []
    fileprivate var updates: [(key: String, value: [UInt8])] = []

    /// This host's latest heartbeat, and the message that lists the hosts that should receive it. Both wait here until they are sent.
    fileprivate var heartbeat: [(key: String, value: [UInt8])] = []

    /// Queues a write. A newer value replaces a pending one, so that the queue is bounded by the number of keys.
    mutating func enqueueWrite(_ key: String, _ value: [UInt8]) {
        if let index = updates.firstIndex(where: { $0.key == key }) {
            updates[index].value = value
        } else {
            updates.append((key, value))
        }
    }

    /// Whether the store has been read completely, so that this host's messages reach the other hosts.
    var isConnected: Bool { syncedAt != nil }

    /// Queues a message for the hosts that are listening. Delivery isn't guaranteed: the message is dropped if too many are queued.
    mutating func enqueueMessage(_ message: [UInt8]) {
        guard updates.count(where: { $0.key == DomainStoreState.beatKey }) < Limits.waitingMessagesMaximum
        else {
            return
        }
        updates.append((DomainStoreState.beatKey, message))
    }

    /// Removes and returns the queued writes whose keys satisfy `isDue`. The queued heartbeat, if any, is removed and returned last.
    mutating func takePendingWrites(where isDue: (String) -> Bool) -> [(key: String, value: [UInt8])] {
        defer {
            updates.removeAll { isDue($0.key) }
            heartbeat = []
        }
        return updates.filter { isDue($0.key) } + heartbeat
    }

    var hasUpdates: Bool { !updates.isEmpty || !heartbeat.isEmpty }

    mutating func markDisconnected() { syncedAt = nil }

    func nextSyncOrCheckTime(after now: MonotonicTime) -> MonotonicTime {
        syncedAt.flatMap { $0 > now ? min($0, nextCheckAt) : nil } ?? nextCheckAt
    }
}

extension PlacementContext {
    func resetForFullStoreRead() {
        let keys = Set(allKeys)
        store?.syncedAt = nil
        store?.shown = nil
        store?.updates = []
        store?.heartbeat = []
        store?.hasRoutes = false
        store?.sentReport = nil
        store?.missing = keys
        reports.hasEntered = true
        seals.sealing.clearCachedSharedStoreState()
        reloadDecryptionKeys()
        isOutdated = true
    }

    /// Handles a stored entry or a transient message received from the shared store.
    ///
    /// - Parameter key: the entry's or message's key. An empty key marks the end of the initial read of the store.
    func handleStoreEntry(_ key: String, _ value: [UInt8], at now: MonotonicTime, _ log: (String) -> Void) {
        guard key != DomainStoreState.beatKey else { return handleHeartbeatChannelMessage(value, at: now) }
        guard key != DomainStoreState.routeKey else {
            store?.hasRoutes = true
            return
        }
        guard !reports.enqueueStoreEntryIfHistoryOrAlert(key, value) else { return }
        if key == DomainStoreState.statusPrefix + host,
            (try? HostStatus(canonical: value))?.begun == placer.hostStatus.begun
        {
            return
        }
        isOutdated = true
        store?.missing.remove(key)
        if key.isEmpty {
            store?.syncedAt = now + Limits.meetingDuration
            for key in store?.missing.sorted() ?? [] {
                if let bytes = encodedDeploymentOrder(forStoreKey: key) { store?.enqueueWrite(key, bytes) }
            }
            store?.missing = []
            duplicates.announceRestoreFromBackup(in: &store)
            seals.nextCheckAt = now
        } else if key.hasPrefix(DeploymentReaderRegistry.keyPrefix) {
            seals.sealing.receiveReaderKeyRecord(value, under: key, at: WallTime.current())
            seals.nextCheckAt = now
        } else if key == HostRestoredFromBackupRecord.storeKey(of: host) {
            duplicates.checkWhetherReplacedByRestoredHost(record: value, store: &store)
        } else if key.hasPrefix(DomainStoreState.statusPrefix) {
            guard let status = seals.sealing.decodeSealedStatus(value),
                key == DomainStoreState.statusPrefix + status.host
            else {
                log(
                    "cannot read a host's status report (\(key)), so that host gets no workloads; "
                        + "install this mesh version there")
                return
            }
            if status.isOfEarlierRelease != (facts.earlier.names[status.host] != nil) {
                seals.nextCheckAt = now
            }
            placer.recordHostStatus(status, at: now)
            runs.ledger.mergeRecords(from: status)
            if status.host == host {
                // The store has a status for this host that this runner didn't write. An earlier runner wrote it, or another
                // machine with the same host name. Publish this runner's status again.
                store?.shown = nil
            } else {
                store?.statuses[status.host] = status
            }
        } else if key.hasPrefix(PlacementOrder.keyPrefix) || key.hasPrefix(PlacementOrder.formerPrefix) {
            guard let bytes = decryptDeploymentOrder(value, storeKey: key) else { return }
            do throws(RunnerFailure) { try receiveOrderFromSharedStore(bytes, under: key, at: now) } catch {
                log("\(key) ignored: \(error); this deployment change is not applied on this host")
            }
        }
    }

    private func handleHeartbeatChannelMessage(_ value: [UInt8], at now: MonotonicTime) {
        guard let fields = try? CBORFields(array: CBOR(canonical: value)) else { return }
        if let key = fields[0]?.asText, let record = fields[1]?.asBytes,
            reports.enqueueStoreEntryIfHistoryOrAlert(key, record)
        {
            return
        }
        if fields[0] == DomainStoreState.laterRunTag { return handleLaterRunnerStartTimeReport(fields) }
        guard let host = fields[0]?.asText, let beat = fields[1]?.asUnsigned else {
            return leases.enqueueReceivedMessages(fields)
        }
        if let run = fields[4]?.asUnsigned, let later = placer.recordedStartTime(of: host, ifLaterThan: run) {
            store?.enqueueMessage(
                CBOR.array([DomainStoreState.laterRunTag, .text(host), .unsigned(later)]).encoded())
        }
        if let mark = fields[5].flatMap({ try? RunnerProcessIdentity($0) }), host == self.host,
            duplicates.handleHeartbeatWithOwnHostName(mark)
        {
            placer.scheduleHeartbeatBroadcast(at: now)
        }
        if duplicates.isClone { isOutdated = true }
        if placer.handleHeartbeat(
            host, beat: beat, of: fields[4]?.asUnsigned, HeartbeatUsageCoding.decode(fields[2]),
            requests: fields[6].flatMap(HeartbeatProbeRequests.init), at: now)
        {
            isOutdated = true
            seals.nextCheckAt = now
        }
        if reports.recordHeartbeatAlertReport(fields[3], from: host) { isOutdated = true }
        if host != self.host { store?.otherHostHeardAt = now }
    }

    /// Handles a report that another host knows a later start time for this host's runner than the current one. This host then
    /// advances its start time past the reported time.
    ///
    /// A report of exactly the current start time is ignored, because it answers a delayed heartbeat from the previous runner.
    private func handleLaterRunnerStartTimeReport(_ fields: CBORFields) {
        guard fields[1]?.asText == host, let later = fields[2]?.asCounter, later > placer.hostStatus.begun
        else { return }
        placer.advanceReportedStartTime(past: later)
        isOutdated = true
    }

    /// The time at which this host's next heartbeat is due, or nil while the domain's shared store is unreachable.
    var nextHeartbeatTime: MonotonicTime? { store?.isConnected == true ? placer.nextHeartbeatTime : nil }

    /// Sends this host's heartbeat, if it is due.
    func sendHeartbeatIfDue(at now: MonotonicTime) {
        guard store?.isConnected == true else { return }
        placer.resetLivenessTimersAfterSuspend(at: now)
        if store?.sentReport != reports.own {
            store?.sentReport = reports.own
            placer.scheduleHeartbeatBroadcast(at: now)
        }
        guard let beat = placer.makeHeartbeatIfDue(at: now) else { return }
        let parts: [CBOR] = [
            .text(host), .unsigned(beat.number), HeartbeatUsageCoding.encode(placer.usages),
            reports.own?.item ?? .null,
            .unsigned(placer.hostStatus.begun), duplicates.ownMark?.item ?? .null, beat.requests.item,
        ]
        let route = (
            DomainStoreState.routeKey, Array(([host] + (beat.recipients ?? [])).joined(separator: " ").utf8)
        )
        let message = (DomainStoreState.beatKey, CBOR.array(parts).encoded())
        let hasRoutes: Bool = store?.hasRoutes == true
        store?.heartbeat = hasRoutes ? [route, message] : [message]
    }

    /// Whether this host's status has changed since it was last written to the shared store.
    var hasUnpublishedStatus: Bool { store != nil && store?.shown != placer.hostStatus }

    func publishHostStatusIfDue(at now: MonotonicTime) {
        guard hasUnpublishedStatus, let nextPublishAt = store?.nextPublishAt else { return }
        let hasOrder: Bool = store?.updates.contains { $0.key.hasPrefix(PlacementOrder.keyPrefix) } == true
        guard nextPublishAt <= now || hasOrder else { return }
        store?.shown = placer.hostStatus
        store?.nextPublishAt = now + placer.minimumStatusInterval
        // Queue this host's status ahead of any deployment order. When another host receives an order, it then already knows
        // where the workload's instances are running or reserved.
        let (key, status) = (DomainStoreState.statusPrefix + host, sealedStatus)
        store?.updates.removeAll { $0.key == key }
        store?.updates.insert((key, status), at: 0)
    }
}

extension Limits {
    static let waitingMessagesMaximum = 64
    /// How long the runner waits when its socket to the shared store's program is full, for that program to read the pending writes.
    static let relayWaitMilliseconds = 3_000
    /// How long a newly started replica of the shared store has to find the other replicas. After this time, the replica's data
    /// is treated as complete.
    static let meetingDuration = MonotonicTime.Duration.seconds(1)
}
