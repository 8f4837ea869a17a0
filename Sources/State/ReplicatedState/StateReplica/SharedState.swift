// The interface through which the shell drives a replica, whether eventual or strong.

import Primitives

/// Requirements that each turn calls are `mutating`: for any other call the shell copies the whole replica.
package protocol SharedState: SendableMetatype {
    var isServing: Bool { get }
    /// For a log line.
    var summary: String { get }

    // MARK: Life

    mutating func open(at now: Now, effects: inout [StateReplica.Effect])
    /// The process is to end soon, and goes on for a moment.
    mutating func leave(at now: Now, effects: inout [StateReplica.Effect])
    mutating func close(at now: Now, effects: inout [StateReplica.Effect])
    mutating func handle(_ outcome: DiskOutcome, at now: Now, effects: inout [StateReplica.Effect])
    mutating func endTurn(at now: Now, effects: inout [StateReplica.Effect])
    /// Work for other threads, after a turn: see LargeWork.swift.
    mutating func takeJobs() -> [BackgroundJob]
    mutating func nextDeadline(at now: Now) -> MonotonicTime?

    // MARK: Clients

    mutating func use(_ engine: any ScriptEngine)
    /// `give` receives the keepalive to send while a call of this replica takes long; nil: none.
    mutating func leavePulses(with give: @escaping (GroupKeepalive?) -> Void)
    mutating func accepted(from address: String, to local: String, at now: Now) -> ClientID?
    mutating func received(_ bytes: UnsafeRawBufferPointer, from client: ClientID, at now: Now)
    mutating func closed(_ client: ClientID, at now: Now)
    mutating func paused(_ client: ClientID, _ isPaused: Bool)
    mutating func wantsInput(from client: ClientID) -> Bool
    mutating func takeOutput(_ visit: (ClientID, UnsafeRawBufferPointer, _ closes: Bool) -> Void)
    var answersAwaitDisk: Bool { mutating get }
    var wantsOutcomes: Bool { mutating get }
    /// Syncs faster than this are best done on the replica's thread, since it gains nothing by running meanwhile.
    var syncTimeout: MonotonicTime.Duration { mutating get }

    // MARK: Replicas

    /// In a strong state: `leader`, `follower` or `learner` once it has caught up, else `waiting`.
    var role: String? { get }
    mutating func replicaUp(_ peer: InstanceID, at now: Now, effects: inout [StateReplica.Effect])
    mutating func replicaDown(_ peer: InstanceID, at now: Now, effects: inout [StateReplica.Effect])
    mutating func received(
        _ message: [UInt8], from peer: InstanceID, at now: Now, effects: inout [StateReplica.Effect])
    /// Delivers a message that another workload has published to the local clients.
    mutating func hear(_ text: ByteString, on channel: ByteString)
}

extension StateReplica: SharedState {
    package var role: String? { nil }
    package mutating func hear(_ text: ByteString, on channel: ByteString) {
        if isServing { server.publish(text, to: channel) }
    }

    /// No peer waits for an eventual replica, so it needs no keepalive.
    package mutating func leavePulses(with give: @escaping (GroupKeepalive?) -> Void) {}
    package mutating func nextDeadline(at now: Now) -> MonotonicTime? { nextDeadline() }
    package var syncTimeout: MonotonicTime.Duration {
        mutating get { answersAwaitDisk ? Limits.stateSyncTimeout : .milliseconds(0) }
    }
}

extension StrongReplica: SharedState {
    package var role: String? {
        guard isServing, let core, core.leader != nil else { return "waiting" }
        if core.isLeader { return "leader" }
        return position < core.commitIndex
            ? "waiting" : core.members.isVoter(core.id) ? "follower" : "learner"
    }
    package mutating func leavePulses(with give: @escaping (GroupKeepalive?) -> Void) { pulseGiven = give }
    /// A leader can go on without its own disk, once others have what it sent.
    package var syncTimeout: MonotonicTime.Duration {
        mutating get {
            guard isServing else { return .milliseconds(0) }
            return core?.isLeader == true ? Limits.groupLeaderSyncTimeout : Limits.stateSyncTimeout
        }
    }
}

extension Limits {
    static let stateSyncTimeout = MonotonicTime.Duration.milliseconds(4)
    static let groupLeaderSyncTimeout = MonotonicTime.Duration(nanoseconds: 500_000)
}
