import Primitives

/// Limits of the replicated, Redis-compatible store, for its clients, its replicas and its files.
extension Limits {
    // MARK: State on disk

    /// The size of a log segment: the default, and the allowed range.
    package static let stateSegmentBytes = 8 << 20
    package static let stateSegmentBytesMinimum = 4_096
    package static let stateSegmentBytesMaximum = 1 << 30
    /// The maximum size of a log record. A record larger than a segment gets a segment of its own.
    package static let statePayloadBytesMaximum = 96 << 20
    /// The maximum bytes in one write to the log, unless a single record is larger.
    package static let stateBatchBytesMaximum = 1 << 20
    /// The maximum total size of the log records waiting to be written to disk. A record that is appended with `isReserved` may
    /// exceed this limit.
    package static let stateUnwrittenBytesMaximum = 64 << 20
    /// The maximum size of a snapshot chunk. Each chunk has its own checksum.
    package static let stateChunkBytesMaximum = 65_536
    /// The maximum bytes of a snapshot that may be waiting to be written or synced.
    package static let stateSnapshotUnwrittenBytesMaximum = 1 << 20
    /// The usual size of one read from a state's files. A larger record needs a larger read.
    package static let stateReadBytes = 131_072
    /// The delay before a write to a full disk is retried.
    package static let stateSpaceRetry = MonotonicTime.Duration.seconds(1)

    // MARK: Clients and requests

    /// The default maximum size of a request's argument, which is also the maximum length of a string.
    package static let stateBulkBytesMaximum = 512 << 20
    /// The default maximum total size of one request's arguments.
    package static let stateRequestBytesMaximum = 1 << 30
    /// The memory overhead of one argument, in bytes. The store's `memory` setting divided by this value is the maximum number of
    /// arguments in a request. That maximum is at least `stateArgumentsMinimum`.
    package static let stateArgumentBytes = 48
    package static let stateArgumentsMinimum = 1 << 20
    /// The largest capacity of an argument array that is retained for the next request.
    package static let stateArgumentsKept = 1 << 16
    /// The maximum length of a protocol line: an inline request or a length header.
    package static let stateInlineBytesMaximum = 65_536
    package static let stateDatabases = 16
    package static let stateClientsMaximum = 10_000
    /// The server stops reading from a connection that has this many bytes of unprocessed input, unless the connection needs more
    /// input to complete its next request. The limit doesn't apply while all connections together are within a shared budget: the
    /// `memory` setting divided by `stateUnreadInputPart`.
    package static let stateUnreadInputBytesMaximum = 1 << 20
    package static let stateUnreadInputPart = 4
    /// Once a connection has this many bytes of unsent replies, its further requests wait for the next event loop iteration.
    package static let stateUnreadReplyBytesMaximum = 1 << 20
    /// A reply may be as large as this value or as the store's `memory` setting, whichever is larger. If `memory` isn't set, the
    /// limit is `stateRequestBytesMaximum`.
    package static let stateReplyBytesMinimum = 64 << 20
    /// The maximum size of the reply to a command that a script calls, not counting the reply's last string.
    package static let stateScriptReplyBytesMaximum = 48 << 20
    /// The maximum size of the messages for one subscriber in one event loop turn. Beyond it, the connection is closed.
    package static let statePushBytesMaximum = 32 << 20
    /// The `memory` setting divided by this value is the budget for pub/sub messages that clients haven't read yet. Each client
    /// gets an equal share of the budget, but at least `stateUnreadPushBytesMinimum` and at most `statePushBytesMaximum`. A
    /// subscriber that stops reading is disconnected once it exceeds its share.
    package static let stateUnreadPushPart = 8
    package static let stateUnreadPushBytesMinimum = 1 << 16
    /// The minimum interval between log messages about clients that send HTTP requests.
    package static let stateNoticeInterval = MonotonicTime.Duration.seconds(60)
    /// The maximum total size of one transaction's commands.
    package static let stateTransactionBytesMaximum = 64 << 20
    /// The maximum number of keys that one client may watch, and of channels and patterns that it may subscribe to.
    package static let stateWatchedKeysMaximum = 65_536
    package static let stateSubscriptionsMaximum = 65_536
    package static let stateScriptsMaximum = 10_000
    /// The maximum number of keyspace events of one command, script or transaction. Further events aren't published.
    package static let stateEventsMaximum = 1 << 18
    /// The maximum number of random members that one command may sample with repetition.
    package static let stateSampleMaximum = 1 << 24
    /// The maximum number of keys expired in one batch, and the longest time until the next check for expired keys.
    package static let stateExpiriesAtOnce = 1_000
    package static let stateExpiryCheckInterval = MonotonicTime.Duration.seconds(1)

    // MARK: Replicated state (eventual)

    /// The maximum size of a string, and of a request's arguments, in a replicated state. A single operation in a delta can hold
    /// this much.
    package static let replicatedStringBytesMaximum = 64 << 20
    package static let replicatedRequestBytesMaximum = 64 << 20
    /// Once commands have changed more than this many bytes in one event loop iteration, further commands wait for the next iteration.
    package static let replicatedTurnBytesMaximum = 16 << 20
    /// The maximum total size of the values in one delta (a batch of replicated operations), unless a single operation is larger.
    /// The limit leaves room for the operations' overhead when the delta is written as one log record.
    package static let replicatedDeltaBytesMaximum = 80 << 20
    /// While more than this many bytes are waiting to be written to disk, commands normally have to wait, and other replicas'
    /// messages are dropped.
    package static let replicatedBacklogBytesMaximum = 32 << 20

    /// The maximum number of replicas that a store tracks, including those that have left but aren't yet cleaned up.
    package static let storeReplicasMaximum = 4_096
    /// Two replicas find their differences by splitting key ranges and comparing the parts. Beyond this number of ranges, they
    /// stop splitting and transfer whole ranges.
    package static let reconciledRangesMaximum = 1 << 16
    /// The store scans its data to find departed replicas whose ids it no longer needs. A scan starts once this many more
    /// departed replicas have accumulated since the last scan.
    package static let retiredReplicasKept = 16
    /// How far another replica's clock may be ahead.
    package static let replicaClockSkew = MonotonicTime.Duration.seconds(300)
    /// The maximum total size of the encoded deltas that a store retains for replicas that lack them.
    package static let deltaLogBytesMaximum = 64 << 20
    /// The maximum total size of deltas that arrived before the deltas that they depend on. The same limit applies to the
    /// messages that are queued while the store is busy.
    package static let earlyDeltaBytesMaximum = 8 << 20
    /// The maximum size of a delta: Redis's largest value, plus some overhead.
    package static let deltaBytesMaximum = 528 << 20
    /// The maximum size of a gossip message.
    package static let gossipMessageBytesMaximum = 60_000
    /// The maximum unacknowledged bytes in flight to one peer.
    package static let gossipInFlightBytesMaximum = 2 << 20
    /// The interval of anti-entropy and retransmission.
    package static let gossipInterval = MonotonicTime.Duration.seconds(1)
    /// How long a workload's start waits for the state to load, so that a load error can be reported at once.
    package static let stateStartTimeout = MonotonicTime.Duration.seconds(5)
    /// The interval between log lines about refused messages, for each replica and reason.
    package static let refusalLogInterval = MonotonicTime.Duration.seconds(60)
    /// The maximum number of peers of a replica: one on each other host of the largest domain.
    package static let gossipPeersMaximum = 255
    /// The maximum number of peers that are sent a summary of this replica's state in one gossip round. The limit doesn't count
    /// peers whose liveness is checked by other means.
    package static let gossipDigestsMaximum = 16
    /// The maximum size of one key's record in an exported state.
    package static let stateRecordBytesMaximum = 1 << 30
    /// The maximum size in bytes of a whole state that a replica fetches from another replica.
    package static let stateImportBytesMaximum = 4 << 30
    /// Timestamps below this value, in milliseconds since 1970, mark the changes that copied existing data into a new replica, as
    /// `mesh state import --anew` does. Ordinary changes can't be mistaken for those, because a clock that has been set never
    /// reports such an early time.
    package static let reimportMilliseconds: Int64 = 1 << 10
    /// The delay before a replica deletes an expired key whose expiry another replica set. The other replica normally deletes it first.
    package static let expiryGrace = MonotonicTime.Duration.seconds(60)

    // MARK: Replicated state (strong)

    /// The maximum size of a Raft message: the largest entry, plus some overhead.
    package static let raftMessageBytesMaximum = 100 << 20
    /// The maximum size of the entries in one Raft message, unless a single entry is larger. Also the size of a snapshot chunk.
    package static let raftBatchBytesMaximum = 48_000
    /// The maximum size of the Raft entries in flight to one follower.
    package static let raftInFlightBytesMaximum = 4 << 20
    /// The maximum total size of uncommitted Raft entries. Beyond it, requests wait at the replicas that received them.
    package static let raftUncommittedBytesMaximum = 32 << 20
    /// The longest delay before a commit is announced to followers whose clients aren't waiting for it.
    package static let raftCommitNoticeDelay = MonotonicTime.Duration.milliseconds(1)
    /// A replica retains some Raft entries from before its snapshot, for lagging followers. These limits are the number and total
    /// size of the retained entries.
    package static let raftEntriesKept: UInt64 = 10_000
    package static let raftBytesKept = 64 << 20
    /// The number of bytes that a Raft peer is assumed to receive and write per heartbeat interval. A message counts as lost only
    /// after it has had time to arrive and be written at this rate.
    package static let raftBytesPerHeartbeat = 1 << 20
    /// The maximum size of a Raft snapshot that is sent to another replica.
    package static let raftSnapshotBytesMaximum = 4 << 30
}
