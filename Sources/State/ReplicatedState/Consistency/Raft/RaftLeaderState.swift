import Primitives

/// A follower's replication progress, as the leader tracks it.
struct RaftPeer: Sendable {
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
    /// The follower has connected again, and has yet to confirm `matchIndex`. Its disk may have been set back.
    var isMatchInDoubt = false
    /// The next entry to send.
    var nextIndex: UInt64
    var inFlight: [(last: UInt64, bytes: Int)] = []
    var inFlightBytes = 0
    /// The message of `probing` or `sendingSnapshot` is on its way.
    var isAwaitingReply = false
    /// The bytes of that message's entries, less those that should have arrived by now.
    var probeBytes = 0
    /// Heartbeats without progress, while something is on its way.
    var idleHeartbeats = 0
    var heardAt: MonotonicTime
    var round: UInt64 = 0
    var sentCommitIndex: UInt64 = 0
    /// The follower's clients wait until it learns that this index is committed.
    var awaited: UInt64 = 0
    var sentRound: UInt64 = 0
    /// The last entry that one of its clients has asked for.
    var requested: UInt64 = 0

    mutating func reached(_ index: UInt64) {
        guard index > matchIndex else { return }
        matchIndex = index
        nextIndex = max(nextIndex, index + 1)
        idleHeartbeats = 0
        let count = inFlight.prefix { $0.last <= index }.count
        for sent in inFlight[..<count] { inFlightBytes -= sent.bytes }
        inFlight.removeFirst(count)
    }

    mutating func probe(from index: UInt64) {
        mode = .probing
        nextIndex = max(matchIndex + 1, index)
        inFlight = []
        inFlightBytes = 0
        isAwaitingReply = false
        probeBytes = 0
        idleHeartbeats = 0
    }

    /// A heartbeat interval has passed. Messages in flight are sent again once they must be lost; larger ones get more time.
    mutating func heartbeatElapsed() {
        isAwaitingReply = isAwaitingReply && probeBytes > Limits.raftBytesPerHeartbeat
        probeBytes -= min(probeBytes, Limits.raftBytesPerHeartbeat)
        if !inFlight.isEmpty { idleHeartbeats += 1 }
        if idleHeartbeats > 3 + inFlightBytes / Limits.raftBytesPerHeartbeat { probe(from: matchIndex + 1) }
    }
}

struct RaftLeaderState: Sendable {
    struct Read: Sendable {
        var from: RaftNodeID
        var context: UInt64
        /// The read index; nil until the leader has chosen it.
        var index: UInt64?
        /// The round of heartbeats that confirms the read.
        var round: UInt64 = 0
    }

    /// The leader's own first entry: once it is committed, the commit index is the group's.
    let first: UInt64
    /// The sessions as they will be when the whole log is committed; the answers aren't kept.
    var sessions: RaftSessions
    var heartbeatAt: MonotonicTime
    /// When followers hear of the last commits, unless the next entries tell them before.
    var commitNoticeAt: MonotonicTime?
    /// Until then some followers aren't sent the newest entries.
    var deferredUntil: MonotonicTime?
    /// Sorted by id.
    var peers: [RaftPeer] = []
    var round: UInt64 = 0
    var reads: [Read] = []
    var uncommittedBytes = 0
    var snapshot: (id: RaftSnapshotID, bytes: [UInt8])?
    var isSnapshotRequested = false
    var transfer: (id: RaftNodeID, until: MonotonicTime, isTimeoutNowSent: Bool)?

    init(first: UInt64, sessions: RaftSessions, heartbeatAt: MonotonicTime) {
        self.first = first
        self.sessions = sessions
        self.heartbeatAt = heartbeatAt
    }

    func peer(_ id: RaftNodeID) -> RaftPeer? { peers.first { $0.id == id } }
    func peerIndex(of id: RaftNodeID) -> Int? { peers.firstIndex { $0.id == id } }
}
