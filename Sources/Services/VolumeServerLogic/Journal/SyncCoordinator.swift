// Decides when a sync of a volume with synchronous copies may return, and which copies count as in sync. Performs no I/O.
//
// Theory of operation
//
//   A sync waits for every copy that anything on disk calls in sync: the volume's status, and the runner's policy. A copy whose
//   session has ended acknowledges nothing, so it holds back all syncs until both files have dropped it. That covers a holder
//   that is away, and also a restart of the server.
//
//   A copy joins in two steps. Syncs first start to wait for it, and it is listed once it has everything from before that moment.
//
//   The caller stores the `unstoredStatuses`, then reads the policy, and reports both to `update`. Times are in milliseconds.

import Workloads

/// The point in a volume's journals that a reply has to wait for.
package struct SyncBarrier: Sendable {
    package let volume: String
    /// The end of each session's journal, or nil if the reply only waits for room in the journals.
    let ends: [(session: UInt64, end: Int)]?
}

package struct SyncCoordinator {
    private struct Volume {
        var policy: VolumeSyncPolicy.Entry
        /// The status that is on disk, or nil if this server hasn't written any.
        var stored: VolumeSyncStatus?
        /// The copies that the status on disk may list. A write that fails may still have taken effect.
        var listed: Set<SyncedCopy>
        /// The copies whose session has ended, and that still have every acknowledged sync.
        var ended: Set<SyncedCopy>
        /// Whether the volume has changed since the sessions of `ended` did.
        var hasChanged: Bool = false
        var needsRestart: Bool = false
        /// When the volume last began to need a new session for a reason other than an absent host.
        var startedAt: Int
    }

    /// How long a copy's host may make no progress before it counts as away.
    package static let awayMilliseconds: Int = 3_250
    /// Writes wait while a host that makes progress has more than this to acknowledge, because a sync would wait behind it.
    package static let windowBytes: Int = 8 << 20
    package static let retainedBytesMaximum: Int = 64 << 20
    private static let packetBytes: Int = 56 << 10
    /// How long a session can be resumed without any progress.
    private static let resumableMilliseconds: Int = 300_000
    /// How long the first session may take to begin before the volume counts as alone.
    private static let startMilliseconds: Int = 20_000

    private var volumes: [String: Volume] = [:]
    private var sessions: [JournalSession] = []

    package init() {}

    package var trackedVolumes: [String] { Array(volumes.keys) }

    package func isTracking(_ volume: String) -> Bool { volumes[volume] != nil }

    package func hasSession(_ id: UInt64) -> Bool { index(of: id) != nil }

    package func progress(ofSessionsWith names: [String]) -> [JournalProgress] {
        sessions.filter { !$0.volumes.isDisjoint(with: names) }.map(\.progress)
    }

    private func index(of id: UInt64) -> Int? { sessions.firstIndex { $0.copy.session == id } }

    private func isAway(_ session: JournalSession, at now: Int) -> Bool {
        now - session.progressedAt >= SyncCoordinator.awayMilliseconds
    }

    // MARK: Volumes

    /// Starts to hold back the volume's syncs.
    ///
    /// - Parameter earlier: the status that an earlier server has left.
    package mutating func track(
        _ name: String, _ policy: VolumeSyncPolicy.Entry, earlier: VolumeSyncStatus?, at now: Int
    ) {
        let copies: Set<SyncedCopy> = earlier?.copies ?? []
        volumes[name] = Volume(policy: policy, listed: copies, ended: copies, startedAt: now)
    }

    /// Whether this server has written the volume's status.
    package func hasStoredStatus(of name: String) -> Bool { volumes[name]?.stored != nil }

    /// Ends the volume's sessions, because its files have changed without a journal entry.
    package mutating func invalidate(_ name: String) {
        restartSessions { $0.volumes.contains(name) }
        volumes[name]?.hasChanged = true
    }

    private mutating func restartSessions(where isEnded: (JournalSession) -> Bool) {
        for name in sessions.filter(isEnded).flatMap(\.volumes) { volumes[name]?.needsRestart = true }
        endSessions(where: isEnded)
    }

    /// Disowns the volume's copies, because its status was removed together with its data.
    package mutating func revokeCopies(of name: String) {
        invalidate(name)
        volumes[name]?.ended = []
        volumes[name]?.stored = nil
    }

    /// Takes in the policy, which must have been read after the statuses were written.
    ///
    /// - Parameter written: the statuses that are now durable.
    package mutating func update(written: [String: VolumeSyncStatus], policy: VolumeSyncPolicy) {
        for (name, status) in written {
            volumes[name]?.stored = status
            volumes[name]?.listed = status.copies
        }
        for name in trackedVolumes {
            if let entry = policy.volumes[name], entry.mode.isEnabled {
                volumes[name]?.policy = entry
            } else {
                invalidate(name)
                volumes[name] = nil
            }
        }
    }

    /// Gives up the copies that are away, and returns the statuses that must be written.
    ///
    /// - Parameter seconds: the current time since 1970.
    package mutating func unstoredStatuses(at now: Int, seconds: UInt64) -> [String: VolumeSyncStatus] {
        endSessions { now - $0.progressedAt > SyncCoordinator.resumableMilliseconds }
        for index in sessions.indices {
            let session: JournalSession = sessions[index]
            // A host that has been replaced isn't waited for.
            let isReplaced: Bool =
                session.sent == nil
                && sessions.contains {
                    $0.volumes == session.volumes && $0.standing == .inSync && $0.sent != nil
                        && !isAway($0, at: now)
                }
            if isReplaced { sessions[index].standing = .catchingUp }
            guard isAway(session, at: now) else { continue }
            let isNeeded: Bool = session.volumes.contains {
                volumes[$0]?.policy.mode == .strict && !hasWorkingCopy(of: $0, at: now)
            }
            if session.standing != .inSync || session.acknowledged < session.end && !isNeeded {
                sessions[index].standing = .catchingUp
            }
        }
        var statuses: [String: VolumeSyncStatus] = [:]
        for (name, var volume) in volumes {
            if volume.needsRestart { (volume.needsRestart, volume.startedAt) = (false, now) }
            if hasWorkingCopy(of: name, at: now) { volume.startedAt = .min / 2 }
            if hasWorkingCopy(of: name, at: now) || volume.hasChanged && volume.policy.mode != .strict {
                volume.ended = []
            }
            let live: [SyncedCopy] = sessions.filter { $0.volumes.contains(name) && $0.standing == .inSync }
                .map(\.copy)
            let phase: VolumeSyncStatus.Phase = phase(of: name, volume, at: now)
            let status = VolumeSyncStatus(
                phase, since: volume.stored.flatMap { $0.phase == phase ? $0.since : nil } ?? seconds,
                copies: volume.ended.union(live))
            if status != volume.stored || status.copies != volume.listed { statuses[name] = status }
            volume.listed.formUnion(status.copies)
            volumes[name] = volume
        }
        return statuses
    }

    private func hasWorkingCopy(of name: String, at now: Int) -> Bool {
        sessions.contains { $0.standing == .inSync && $0.volumes.contains(name) && !isAway($0, at: now) }
    }

    private func phase(of name: String, _ volume: Volume, at now: Int) -> VolumeSyncStatus.Phase {
        if hasWorkingCopy(of: name, at: now) { return .inSync }
        if volume.policy.mode == .strict { return .writesWait }
        let isStarting: Bool =
            now - volume.startedAt < SyncCoordinator.startMilliseconds && volume.stored?.phase != .alone
        return isStarting
            || sessions.contains { $0.sent != nil && $0.volumes.contains(name) && !isAway($0, at: now) }
            ? .catchingUp : .alone
    }

    // MARK: Sessions

    /// Returns the session for a host's copy of the volumes, or nil unless all of them are tracked.
    ///
    /// - Parameter newID: a random number for the session, if none can be resumed.
    package mutating func openSession(for host: String, volumes names: [String], newID: UInt64, at now: Int)
        -> JournalProgress?
    {
        guard !names.isEmpty, names.allSatisfy(isTracking) else { return nil }
        if let index = sessions.firstIndex(where: { $0.copy.host == host && $0.volumes == Set(names) }) {
            sessions[index].disconnect()
            return sessions[index].progress
        }
        restartSessions { $0.volumes != Set(names) && !$0.volumes.isDisjoint(with: names) }
        sessions.append(JournalSession(SyncedCopy(host: host, session: newID), volumes: Set(names), at: now))
        return sessions.last?.progress
    }

    package mutating func disconnect(_ id: UInt64) {
        if let index = index(of: id) { sessions[index].disconnect() }
    }

    package mutating func acknowledge(_ message: JournalAcknowledgement, in id: UInt64, at now: Int) {
        guard let index = index(of: id) else { return }
        guard sessions[index].acknowledge(message, at: now) else {
            // The host lacks something that it had acknowledged, so its copy must not stay listed.
            sessions.remove(at: index)
            return
        }
        if sessions[index].standing == .catchingUp, message.hasSnapshot,
            sessions[index].end - message.position <= SyncCoordinator.windowBytes
        {
            sessions[index].standing = .awaited(until: sessions[index].end)
        }
        if case .awaited(let end) = sessions[index].standing, message.position >= end {
            sessions[index].standing = .inSync
        }
    }

    /// Passes the unsent bytes of each session to `send`, which returns false if the connection has no room.
    ///
    /// - Parameter bytes: leaves out sessions with fewer unsent bytes.
    package mutating func flush(
        atLeast bytes: Int = 1, _ send: (_ session: UInt64, _ packet: [UInt8]) -> Bool
    ) {
        for index in sessions.indices {
            guard let sent = sessions[index].sent, sessions[index].end - sent >= bytes else { continue }
            let id: UInt64 = sessions[index].copy.session
            sessions[index].flush(packetBytes: SyncCoordinator.packetBytes) { send(id, $0) }
        }
    }

    private mutating func endSessions(where isEnded: (JournalSession) -> Bool) {
        for session in sessions where isEnded(session) && session.standing == .inSync {
            for name in session.volumes {
                volumes[name]?.ended.insert(session.copy)
                volumes[name]?.hasChanged = session.acknowledged < session.end
            }
        }
        sessions.removeAll(where: isEnded)
    }

    // MARK: Requests

    /// Adds a change to the volume's journals. `records` is called only if there are any.
    package mutating func append(in name: String, _ records: () -> [JournalRecord]?) {
        volumes[name]?.hasChanged = true
        guard sessions.contains(where: { $0.volumes.contains(name) }) else { return }
        guard let records = records() else { return invalidate(name) }
        guard !records.isEmpty else { return }
        let entry = JournalEntry(records)
        guard entry.body.count <= JournalEntry.bodyBytesMaximum else { return invalidate(name) }
        for index in sessions.indices where sessions[index].volumes.contains(name) {
            sessions[index].append(entry)
        }
        endSessions { $0.retainedBytes > SyncCoordinator.retainedBytesMaximum }
    }

    /// Returns the barrier for a sync, which covers all changes so far.
    package mutating func barrierForSync(of name: String) -> SyncBarrier {
        volumes[name]?.hasChanged = true
        return SyncBarrier(
            volume: name,
            ends: sessions.filter { $0.volumes.contains(name) }.map { ($0.copy.session, $0.end) })
    }

    /// Returns a barrier for a change that isn't a sync, if the journals are too long.
    package func barrierForRoom(in name: String, at now: Int) -> SyncBarrier? {
        let barrier = SyncBarrier(volume: name, ends: nil)
        return isPassed(barrier, at: now) ? nil : barrier
    }

    /// Returns whether the request behind the barrier may be answered.
    package func isPassed(_ barrier: SyncBarrier, at now: Int) -> Bool {
        guard let volume = volumes[barrier.volume] else { return true }
        guard let ends = barrier.ends else {
            return !sessions.contains {
                $0.end - $0.acknowledged > SyncCoordinator.windowBytes && !isAway($0, at: now)
                    && $0.volumes.contains(barrier.volume)
            }
        }
        // A session that began after the sync has the sync's data in its snapshot.
        func hasData(_ session: JournalSession) -> Bool {
            session.acknowledged >= ends.first { $0.session == session.copy.session }?.end ?? 0
        }
        func hasData(_ copy: SyncedCopy) -> Bool {
            sessions.contains {
                $0.copy == copy && $0.hasSnapshot && $0.volumes.contains(barrier.volume) && hasData($0)
            }
        }
        let awaited: [JournalSession] = sessions.filter {
            $0.standing != .catchingUp && $0.volumes.contains(barrier.volume)
        }
        return volume.stored != nil && awaited.allSatisfy(hasData) && volume.listed.allSatisfy(hasData)
            && volume.policy.vouched.allSatisfy(hasData)
            && (volume.policy.mode != .strict || awaited.contains { $0.standing == .inSync })
    }
}
