import Primitives

/// A follower's replication progress, as the leader tracks it.
struct RaftFollowerProgress: Sendable {
    enum Mode: Sendable {
        /// The last matching entry isn't known, so one message is sent at a time.
        case probing
        case streaming
        /// The follower needs compacted entries, so it is sent a snapshot.
        case sendingSnapshot(offset: UInt64)
    }

    let id: RaftNodeID
    var mode = Mode.probing
    /// The highest entry that is known to be on the follower's disk.
    var matchIndex: UInt64 = 0
    /// Whether the follower has reconnected and not yet confirmed `matchIndex`. Its disk may have been rolled back.
    var isMatchInDoubt = false
    /// The next entry to send.
    var nextIndex: UInt64
    var inFlight: [(last: UInt64, bytes: Int)] = []
    var inFlightBytes = 0
    /// Whether the leader awaits the reply to a snapshot chunk, or to a message that probes for the follower's last matching log entry.
    var isAwaitingReply = false
    /// An estimate of the bytes of log entries still in transit in the unanswered message that probes for the follower's last
    /// matching entry. Each heartbeat subtracts the bytes that the connection should have carried in one interval.
    var probeBytes = 0
    /// The number of heartbeat intervals without progress while entries are in flight.
    var idleHeartbeats = 0
    var heardAt: MonotonicTime
    var round: UInt64 = 0
    var sentCommitIndex: UInt64 = 0
    /// The commit index that the follower must learn before it can answer its waiting clients.
    var awaited: UInt64 = 0
    var sentRound: UInt64 = 0
    /// The index of the last entry that was proposed for a client of this follower.
    var requested: UInt64 = 0

    mutating func advanceMatchIndex(_ index: UInt64) {
        guard index > matchIndex else { return }
        matchIndex = index
        nextIndex = max(nextIndex, index + 1)
        idleHeartbeats = 0
        let count = inFlight.prefix { $0.last <= index }.count
        for sent in inFlight[..<count] { inFlightBytes -= sent.bytes }
        inFlight.removeFirst(count)
    }

    mutating func startProbing(from index: UInt64) {
        mode = .probing
        nextIndex = max(matchIndex + 1, index)
        inFlight = []
        inFlightBytes = 0
        isAwaitingReply = false
        probeBytes = 0
        idleHeartbeats = 0
    }

    /// Handles the end of a heartbeat interval. Messages in flight are resent once they are presumed lost; larger ones get more time.
    mutating func handleHeartbeatInterval() {
        isAwaitingReply = isAwaitingReply && probeBytes > Limits.raftBytesPerHeartbeat
        probeBytes -= min(probeBytes, Limits.raftBytesPerHeartbeat)
        if !inFlight.isEmpty { idleHeartbeats += 1 }
        if idleHeartbeats > 3 + inFlightBytes / Limits.raftBytesPerHeartbeat {
            startProbing(from: matchIndex + 1)
        }
    }
}

struct RaftLeaderState: Sendable {
    struct PendingRead: Sendable {
        var from: RaftNodeID
        var context: UInt64
        /// The log index that must be applied before the read is answered (Raft's read index). Nil until the leader has chosen
        /// the index.
        var index: UInt64?
        /// The number of the heartbeat round that this read waits for. The followers' acknowledgements of that round confirm that
        /// this replica is still the leader.
        var round: UInt64 = 0
    }

    /// The index of this leader's first entry. Once that entry is committed, the leader's commit index is up to date.
    let first: UInt64
    /// The Raft client sessions as they will be once all log entries are committed. The requests that were recorded here before
    /// their commit have empty replies.
    var sessions: RaftClientSessions
    var heartbeatAt: MonotonicTime
    /// When to notify the followers of the latest commit index, unless new entries carry it sooner.
    var commitNoticeAt: MonotonicTime?
    /// Until this time, the leader doesn't send the newest entries to followers that aren't needed for a quorum.
    var deferredUntil: MonotonicTime?
    /// The other members' replication progress, sorted by ID.
    var peers: [RaftFollowerProgress] = []
    var round: UInt64 = 0
    var reads: [PendingRead] = []
    var uncommittedBytes = 0
    var snapshot: (id: RaftSnapshotID, bytes: [UInt8])?
    var isSnapshotRequested = false
    var transfer: (id: RaftNodeID, until: MonotonicTime, isTimeoutNowSent: Bool)?

    init(first: UInt64, sessions: RaftClientSessions, heartbeatAt: MonotonicTime) {
        self.first = first
        self.sessions = sessions
        self.heartbeatAt = heartbeatAt
    }

    func peer(_ id: RaftNodeID) -> RaftFollowerProgress? { peers.first { $0.id == id } }
    func peerIndex(of id: RaftNodeID) -> Int? { peers.firstIndex { $0.id == id } }
}
