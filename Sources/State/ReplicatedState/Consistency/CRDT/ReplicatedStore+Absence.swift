// Absent replicas: which data the other replicas retain for them, and how long the others wait for them.
//
// Theory of operation
//
//   A replica's id includes a restart counter (its epoch).
//
//   Clean shutdown: the replica announces its last change, and makes no more changes. A peer that has all of the replica's
//   changes stops waiting for it, after a grace period for a restart. The absent replica then counts as having left, like an id
//   with an outdated epoch. The peers agree on its final change and stop tracking it (see ReplicatedStore+Seal.swift), and retain
//   no data for it. Peers remember its latest id, so that they recognize the replica when it returns in its next epoch with all
//   its data.
//
//   Disappearance: a replica that has vanished may have changes that no peer has, and may return with them in the same epoch. So
//   peers keep waiting for that replica, but limit the changes that they retain just for it. Beyond that limit, the replica needs
//   a state transfer. A fully removed sum of increments is dropped once all present replicas know of it, provided that the
//   replica that owns the sum is present. That is safe because no replica but the owner adds to a sum.

import Primitives

/// The state of unreachable replicas.
struct AbsentReplicas: Sendable {
    struct ShutdownNotice: Sendable {
        /// The counter of the departing replica's last change.
        var counter: UInt64
        /// The time at which the shutdown notice arrived.
        var time: MonotonicTime
    }

    /// The time since which each live replica has been absent, by replica index.
    private(set) var since: [Int: MonotonicTime] = [:]
    /// The indices of the replicas that have been absent for at least `Limits.replicaReturnDuration`. This store retains only
    /// minimal data for those replicas.
    private(set) var away: Set<Int> = []
    var farewells: [ReplicaID: ShutdownNotice] = [:]

    mutating func updateAbsentIndices(_ absent: [Int], at time: MonotonicTime) {
        var now: [Int: MonotonicTime] = [:]
        for position in absent { now[position] = since[position] ?? time }
        since = now
        away = Set(now.filter { time - $0.value >= Limits.replicaReturnDuration }.keys)
    }

    mutating func forgetReplica(at index: Int) {
        since[index] = nil
        away.remove(index)
    }
}

extension ReplicatedStore {
    /// Updates which replicas are absent. `present` lists the replicas that are reachable now.
    package mutating func recomputeAbsentReplicas(reachable present: [ReplicaID], at time: MonotonicTime) {
        let absent = standings.indices.dropFirst().filter {
            isLive(replicaAt: $0) && !present.contains(replicas.names[$0])
        }
        absences.updateAbsentIndices(absent, at: time)
    }

    // MARK: Clean shutdowns

    /// Writes an empty last change before shutdown, which causally depends on every change that this replica has seen. Other
    /// replicas keep waiting for this replica until they have applied the empty change. So they can't agree on a departed
    /// replica's final change while they lack changes that only this replica holds.
    ///
    /// - Returns: the delta for the other replicas and the durable log; nil if this replica's previous change already depends on
    ///   every change seen.
    mutating func writeNoOpBeforeShutdown(at now: Now) -> Delta? {
        advancedReplicas.isEmpty ? nil : writeNoOp(at: now)
    }

    /// Records a replica's announcement that it is shutting down, and that `counter` is its last change.
    mutating func recordShutdownNotice(of replica: ReplicaID, after counter: UInt64, at time: MonotonicTime) {
        guard let position = replicas.position(of: replica), position != 0, isLive(replicaAt: position),
            absences.farewells[replica]?.counter != counter
        else { return }
        absences.farewells[replica] = AbsentReplicas.ShutdownNotice(counter: counter, time: time)
    }

    /// Stops waiting for the replicas that have shut down cleanly and whose changes have all arrived, if they are still absent
    /// after `Limits.replicaReturnDuration`.
    ///
    /// - Returns: their ids, for the durable log.
    mutating func stopWaitingForShutDownReplicas(at time: MonotonicTime) -> [ReplicaID] {
        guard !absences.farewells.isEmpty else { return [] }
        var ended: [ReplicaID] = []
        for (name, farewell) in absences.farewells.sorted(by: { $0.key < $1.key }) {
            // Discard the shutdown notice if the replica is unknown or no longer live, has restarted under a newer id, or has
            // made changes since the notice.
            guard let position = replicas.position(of: name), isLive(replicaAt: position),
                isLatestEpoch(replicaAt: position),
                seen[position] <= farewell.counter
            else {
                absences.farewells[name] = nil
                continue
            }
            guard absences.since[position] != nil, time - farewell.time >= Limits.replicaReturnDuration,
                seen[position] == farewell.counter
            else { continue }
            absences.farewells[name] = nil
            markReplicaAsLeft(at: position)
            ended.append(name)
        }
        return ended
    }

    /// Replays a replica's clean shutdown from the durable log.
    mutating func replayLoggedCleanShutdown(of replica: ReplicaID) {
        if let position = replicas.position(of: replica), position != 0, isLive(replicaAt: position) {
            markReplicaAsLeft(at: position)
        }
    }

    /// The replicas that have shut down cleanly and whose last change isn't agreed on yet, each with the number of changes that
    /// it made. Some peers may not know of these shutdowns yet.
    var shutDownReplicas: [(name: ReplicaID, counter: UInt64)] {
        standings.indices.dropFirst().filter { standings[$0] == .left && mayRejoin(replicaAt: $0) }
            .map { (name: replicas.names[$0], counter: seen[$0]) }.sorted { $0.name < $1.name }
    }

    /// Returns whether `peer` is known to have stopped accepting changes from `replica`. The result may also be true if `peer`
    /// has changes from `replica` and this store has none.
    func hasPeer(_ peer: ReplicaID, stoppedAccepting replica: ReplicaID) -> Bool {
        guard let position = replicas.position(of: peer), let other = replicas.position(of: replica) else {
            return false
        }
        return closings[position]?[other] != nil
    }

    // MARK: Latest ids of departed replicas

    /// Whether this is the replica's newest known id: no known id of the same replica has a higher restart counter (epoch).
    private func isLatestEpoch(replicaAt index: Int) -> Bool {
        let name = replicas.names[index]
        return !replicas.names.contains { name.isEarlierEpoch(of: $0) }
    }

    /// Returns whether the replica has left without being removed permanently, so that it may return with a higher restart
    /// counter in its id.
    func mayRejoin(replicaAt index: Int) -> Bool {
        guard index != 0, isLatestEpoch(replicaAt: index), !removed.contains(replicas.names[index].hash)
        else {
            return false
        }
        switch standings[index] {
        case .left, .sealed: return true
        // `horizon` is the latest time at which a replica that the store has forgotten was closed. A replica that was closed no
        // later than that may already be rejected when it returns, so the store no longer expects it.
        case .retired(let time): return time > horizon
        case .live, .free: return false
        }
    }

    /// Whether this store knows only one id of the replica. A replica's ids differ in their restart counter (epoch).
    func hasNoOtherKnownEpoch(replicaAt index: Int) -> Bool {
        let hash = replicas.names[index].hash
        return replicas.names.count { $0.hash == hash } == 1
    }
}

extension Limits {
    /// The grace period for an absent replica. After this time, the other replicas stop waiting for a replica that shut down
    /// cleanly, and retain less data for a replica that vanished.
    static let replicaReturnDuration = MonotonicTime.Duration.seconds(10)
    /// The maximum memory for changes that stay in the log only because absent replicas haven't received them.
    static let absentLogBytesMaximum = 4 << 20
    /// A replica without peers garbage-collects unneeded changes each time that its log has grown by this many bytes.
    static let loneLogBytes = 1 << 20
}
