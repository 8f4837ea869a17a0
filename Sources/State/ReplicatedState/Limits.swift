import Primitives

/// Limits of the replicated state: its clients, its replicas and its files.
extension Limits {
    // MARK: State on disk

    /// The size of a log segment: the default, and the allowed range.
    package static let stateSegmentBytes = 8 << 20
    package static let stateSegmentBytesMinimum = 4_096
    package static let stateSegmentBytesMaximum = 1 << 30
    /// The size of a record. A record larger than a segment gets a segment of its own.
    package static let statePayloadBytesMaximum = 96 << 20
    /// The bytes that one write of the log gathers, unless a single record is larger.
    package static let stateBatchBytesMaximum = 1 << 20
    /// Records that wait for the disk, all together.
    package static let stateUnwrittenBytesMaximum = 64 << 20
    /// The size of a snapshot's chunk, which has its own checksum.
    package static let stateChunkBytesMaximum = 65_536
    /// Chunks that wait for the disk, and what of a snapshot isn't synced yet.
    package static let stateSnapshotUnwrittenBytesMaximum = 1 << 20
    /// The size of one read.
    package static let stateReadBytes = 131_072
    /// A disk without space is asked again after this.
    package static let stateSpaceRetry = MonotonicTime.Duration.seconds(1)

    // MARK: State

    /// The size of a request's argument, unless the configuration says otherwise; and the longest string.
    package static let stateBulkBytesMaximum = 512 << 20
    /// All arguments of one request.
    package static let stateRequestBytesMaximum = 1 << 30
    /// An argument's overhead. A request may have as many arguments as fit in `memory` at that size, and always the minimum
    /// below.
    package static let stateArgumentBytes = 48
    package static let stateArgumentsMinimum = 1 << 20
    /// Room for arguments that is kept for the next request.
    package static let stateArgumentsKept = 1 << 16
    /// A line: of an inline request, or a length.
    package static let stateInlineBytesMaximum = 65_536
    package static let stateDatabases = 16
    package static let stateClientsMaximum = 10_000
    /// Input that arrived and isn't run yet: beyond it the connection isn't read, unless all connections' together
    /// is less than this part of `memory`.
    package static let stateUnreadInputBytesMaximum = 1 << 20
    package static let stateUnreadInputPart = 4
    /// Replies of one turn: beyond it the connection's requests wait for the next.
    package static let stateUnreadReplyBytesMaximum = 1 << 20
    /// A reply may be as long as `memory`, and always this long.
    package static let stateReplyBytesMinimum = 64 << 20
    /// A reply to a script's call, but for its last string.
    package static let stateScriptReplyBytesMaximum = 48 << 20
    /// Messages for a subscriber, in one turn; beyond it the connection is closed.
    package static let statePushBytesMaximum = 32 << 20
    /// Messages for all subscribers that don't read, as a part of `memory`; one that has more than its share is
    /// closed. Each has this share in any case.
    package static let stateUnreadPushPart = 8
    package static let stateUnreadPushBytesMinimum = 1 << 16
    /// How often the log tells of clients that speak HTTP.
    package static let stateNoticeInterval = MonotonicTime.Duration.seconds(60)
    /// The total size of one transaction's calls.
    package static let stateTransactionBytesMaximum = 64 << 20
    /// Keys that one client watches, and channels and patterns that it subscribes to.
    package static let stateWatchedKeysMaximum = 65_536
    package static let stateSubscriptionsMaximum = 65_536
    package static let stateScriptsMaximum = 10_000
    /// Keyspace events of one command, script or transaction; those beyond aren't published.
    package static let stateEventsMaximum = 1 << 18
    /// Members that are drawn with repetition by one command.
    package static let stateSampleMaximum = 1 << 24
    /// Keys that expire in one batch, and the longest time until the next check for expired keys.
    package static let stateExpiriesAtOnce = 1_000
    package static let stateExpiryCheckInterval = MonotonicTime.Duration.seconds(1)

    // MARK: Replicated state (eventual)

    /// The longest string of a replicated state, and all arguments of one request to it: what one operation
    /// of a delta can hold.
    package static let replicatedStringBytesMaximum = 64 << 20
    package static let replicatedRequestBytesMaximum = 64 << 20
    /// Once a turn has changed this many bytes, the next command waits for the turn's end.
    package static let replicatedTurnBytesMaximum = 16 << 20
    /// The bytes of values in one delta, unless a single operation has more. Leaves room in a record for the operations'
    /// overhead.
    package static let replicatedDeltaBytesMaximum = 80 << 20
    /// The disk backlog at which commands and other replicas' messages begin to wait too.
    package static let replicatedBacklogBytesMaximum = 32 << 20

    /// Replicas that a store knows at once, those that left and aren't settled yet among them.
    package static let storeReplicasMaximum = 4_096
    /// Ranges of keys that one reconciliation takes; beyond them it takes coarser ones.
    package static let reconciledRangesMaximum = 1 << 16
    /// Replicas that left and whose names are kept until it is worth looking for their last dots.
    package static let retiredReplicasKept = 16
    /// How far another replica's clock may be ahead.
    package static let replicaClockSkew = MonotonicTime.Duration.seconds(300)
    /// Encoded deltas that a store keeps for replicas that lack them, all together.
    package static let deltaLogBytesMaximum = 64 << 20
    /// Deltas that came before those that they depend on.
    package static let earlyDeltaBytesMaximum = 8 << 20
    /// A delta: a value of Redis's largest size, and a little.
    package static let deltaBytesMaximum = 528 << 20
    /// A message of gossip.
    package static let gossipMessageBytesMaximum = 60_000
    /// Unacknowledged bytes in flight to one peer.
    package static let gossipInFlightBytesMaximum = 2 << 20
    /// The interval of anti-entropy and retransmission.
    package static let gossipInterval = MonotonicTime.Duration.seconds(1)
    /// How long a launch waits for its state to be read, so that it can say what is wrong with it.
    package static let stateStartTimeout = MonotonicTime.Duration.seconds(5)
    /// The interval between log lines about refused messages, for each replica and reason.
    package static let refusalLogInterval = MonotonicTime.Duration.seconds(60)
    /// Replicas that a replica talks to: one on each other host of the largest domain.
    package static let gossipPeersMaximum = 255
    /// Peers that are sent a digest in one second.
    package static let gossipDigestsMaximum = 16
    /// The size of one key of an exported state.
    package static let stateRecordBytesMaximum = 1 << 30
    /// A state that a replica takes over, as bytes.
    package static let stateImportBytesMaximum = 4 << 30
    /// Changes before this time, in milliseconds since 1970, were written by `mesh state import --anew`: no clock that
    /// was ever set gives such a time.
    package static let reimportMilliseconds: Int64 = 1 << 10
    /// How long past its time an expired key is left to the replica that set the time.
    package static let expiryGrace = MonotonicTime.Duration.seconds(60)

    // MARK: Replicated state (strong)

    /// A message between replicas: one entry of the largest size, and a little.
    package static let raftMessageBytesMaximum = 100 << 20
    /// Entries that one message gathers, unless a single one is larger; and a piece of a snapshot.
    package static let raftBatchBytesMaximum = 48_000
    /// Entries that are on their way to one replica.
    package static let raftInFlightBytesMaximum = 4 << 20
    /// Entries that aren't committed, all together: beyond it requests wait at the replicas that have them.
    package static let raftUncommittedBytesMaximum = 32 << 20
    /// Replicas whose clients don't wait for it hear of a commit within this.
    package static let raftCommitNoticeDelay = MonotonicTime.Duration.milliseconds(1)
    /// Entries that a replica keeps behind its snapshot for those that lag.
    package static let raftEntriesKept: UInt64 = 10_000
    package static let raftBytesKept = 64 << 20
    /// A message gets one heartbeat per this many bytes to arrive and be written, before it counts as lost.
    package static let raftBytesPerHeartbeat = 1 << 20
    /// A whole state on its way to another replica.
    package static let raftSnapshotBytesMaximum = 4 << 30
}
