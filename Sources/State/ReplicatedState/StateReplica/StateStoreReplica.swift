// The interface through which the I/O layer drives a replica of the Redis-compatible store, under eventual or strong consistency.

import Primitives

/// The interface through which the I/O layer drives a replica. Requirements that are called in every event loop turn are
/// `mutating`, because a non-mutating call through the protocol copies the whole replica.
package protocol StateStoreReplica: SendableMetatype {
    var isServing: Bool { get }
    /// A short description of the replica, for log messages.
    var summary: String { get }

    // MARK: Lifecycle

    mutating func openLog(at now: Now, effects: inout [StateReplica.Effect])
    /// Prepares for shutdown. The process will exit soon, but keeps running for a moment.
    mutating func beginShutdown(at now: Now, effects: inout [StateReplica.Effect])
    mutating func close(at now: Now, effects: inout [StateReplica.Effect])
    mutating func handle(_ outcome: DiskJobOutcome, at now: Now, effects: inout [StateReplica.Effect])
    mutating func runEndOfLoopIterationWork(at now: Now, effects: inout [StateReplica.Effect])
    /// Removes and returns the jobs to run on other threads after an event loop iteration; see BackgroundWorkState.swift.
    mutating func takeBackgroundJobs() -> [BackgroundJob]
    mutating func nextDeadline(at now: Now) -> MonotonicTime?

    // MARK: Clients

    mutating func setScriptEngine(_ engine: any ScriptEngine)
    /// Sets a callback that receives the current keepalive message, or nil if none is needed. The replica's owner sends that
    /// message to the other replicas while a slow call into this replica is running.
    mutating func setKeepaliveHandler(_ give: @escaping (RaftKeepalive?) -> Void)
    mutating func acceptClient(remoteAddress address: String, localAddress local: String, at now: Now)
        -> ClientID?
    mutating func receive(_ bytes: UnsafeRawBufferPointer, from client: ClientID, at now: Now)
    mutating func handleClientClosed(_ client: ClientID, at now: Now)
    mutating func setClientPaused(_ client: ClientID, _ isPaused: Bool)
    mutating func wantsInput(from client: ClientID) -> Bool
    mutating func takeOutput(_ visit: (ClientID, UnsafeRawBufferPointer, _ closes: Bool) -> Void)
    var repliesAwaitDiskSync: Bool { mutating get }
    var needsDiskOutcomesNow: Bool { mutating get }
    /// As long as disk syncs take less than this, the log's commits normally run on the replica's own thread. Handing such a
    /// short sync to the disk thread would gain nothing.
    var inlineSyncThreshold: MonotonicTime.Duration { mutating get }

    // MARK: Replicas

    /// The Raft role: `leader`, `follower` or `learner` once caught up, and otherwise `waiting`. Nil under eventual consistency.
    var role: String? { get }
    mutating func handleReplicaConnected(
        _ peer: InstanceID, at now: Now, effects: inout [StateReplica.Effect])
    mutating func handleReplicaDisconnected(
        _ peer: InstanceID, at now: Now, effects: inout [StateReplica.Effect])
    mutating func receive(
        _ message: [UInt8], from peer: InstanceID, at now: Now, effects: inout [StateReplica.Effect])
    /// Delivers a message that another workload has published to the local clients.
    mutating func deliverPublishedMessage(_ text: ByteString, on channel: ByteString)
}

extension StateReplica: StateStoreReplica {
    package var role: String? { nil }
    package mutating func deliverPublishedMessage(_ text: ByteString, on channel: ByteString) {
        if isServing { server.publish(text, to: channel) }
    }

    /// Does nothing. Keepalives prevent Raft's timeouts, and an eventually consistent replica doesn't use Raft.
    package mutating func setKeepaliveHandler(_ give: @escaping (RaftKeepalive?) -> Void) {}
    package mutating func nextDeadline(at now: Now) -> MonotonicTime? { nextDeadline() }
    package var inlineSyncThreshold: MonotonicTime.Duration {
        mutating get { repliesAwaitDiskSync ? Limits.stateSyncTimeout : .milliseconds(0) }
    }
}

extension StrongReplica: StateStoreReplica {
    package var role: String? {
        guard isServing, let core, core.leader != nil else { return "waiting" }
        if core.isLeader { return "leader" }
        return appliedIndex < core.commitIndex
            ? "waiting" : core.members.isVoter(core.id) ? "follower" : "learner"
    }
    package mutating func setKeepaliveHandler(_ give: @escaping (RaftKeepalive?) -> Void) {
        pulseGiven = give
    }
    /// While disk syncs are faster than this, the log's commits normally run on the replica's own thread. The Raft leader has a
    /// shorter threshold, because it can make progress without its own disk once the followers have its entries.
    package var inlineSyncThreshold: MonotonicTime.Duration {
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
