// The basic types of the replicated log.

import Primitives

/// A replica's permanent ID. A replica that has lost its disk comes back under another number.
package struct RaftNodeID: Hashable, Comparable, Sendable {
    package let number: UInt64

    package init(_ number: UInt64) { self.number = number }

    package static func < (one: RaftNodeID, other: RaftNodeID) -> Bool { one.number < other.number }
}

/// An entry's index and term. Comparing the last positions of two logs gives the Raft paper's "more up-to-date" order.
package struct RaftLogPosition: Hashable, Comparable, Sendable {
    package var index: UInt64
    package var term: UInt64

    package init(index: UInt64 = 0, term: UInt64 = 0) {
        self.index = index
        self.term = term
    }

    package static func < (one: RaftLogPosition, other: RaftLogPosition) -> Bool {
        (one.term, one.index) < (other.term, other.index)
    }
}

/// Identifies a request, so that a retry is recognized. A replica numbers its clients' requests from 1 after each start (incarnation).
package struct RaftRequestID: Hashable, Sendable {
    package var node: RaftNodeID
    package var incarnation: UInt64
    package var number: UInt64
    /// All requests up to this number, since the sending replica last started, have been answered or abandoned.
    package var settled: UInt64

    package init(node: RaftNodeID, incarnation: UInt64, number: UInt64, settled: UInt64) {
        self.node = node
        self.incarnation = incarnation
        self.number = number
        self.settled = settled
    }
}

package struct RaftEntry: Hashable, Sendable {
    package enum Content: Hashable, Sendable {
        /// The empty first entry of a new leader, which can learn the commit index only by committing an entry of its own term.
        case noOp
        case members(RaftMembership)
        /// A request's opaque changes, and the answer that is sent once they are committed.
        case changes(RaftRequestID, [UInt8], answer: [UInt8])
    }

    package var term: UInt64
    package var content: Content

    package init(term: UInt64, _ content: Content) {
        self.term = term
        self.content = content
    }

    /// The entry's approximate size in bytes.
    var approximateSize: Int {
        switch content {
        case .noOp: 32
        case .members: 256
        case .changes(_, let changes, let answer): changes.count + answer.count + 64
        }
    }
}

/// The persistent state besides the log. A change must be durable before a message that depends on it, such as a vote, is sent.
package struct RaftHardState: Hashable, Sendable {
    package var currentTerm: UInt64 = 0
    /// The candidate that got this replica's vote in `currentTerm`.
    package var votedFor: RaftNodeID?
    /// A number that increases each time this replica starts.
    package var incarnation: UInt64 = 0
    /// The ID of the group that this replica permanently belongs to, or 0 if it hasn't joined one yet.
    package var group: UInt64 = 0

    package init() {}
}

/// A replica's timing and limits. A leader sends a heartbeat each `heartbeatInterval`; without one, a follower starts an election
/// after `electionTimeout`, or up to twice that. The follower waits less if it has had no leader yet, or its leader has
/// disconnected.
package struct RaftConfiguration: Hashable, Sendable {
    package var id: RaftNodeID
    package var heartbeatInterval: MonotonicTime.Duration
    package var electionTimeout: MonotonicTime.Duration
    /// Whether this replica is a witness, which votes but stores no data and never becomes the leader.
    package var isWitness: Bool
    /// The maximum number of voters. Further replicas store all data but don't vote.
    package var votersMaximum: Int
    /// How long a voter may be unresponsive before a learner that has caught up replaces it.
    package var replacement: MonotonicTime.Duration
    /// The maximum number of compacted entries that stay in memory for lagging followers.
    package var entriesKept: UInt64
    /// The maximum total size of the compacted entries that stay in memory.
    package var bytesKept = Limits.raftBytesKept
    /// A lower bound for the number that identifies this start of the replica, derived from the clock. Without the bound, a
    /// rolled-back disk would reuse a number, and the Raft group would mistake new requests for already answered ones.
    package var leastIncarnation: UInt64 = 0
    /// The size of a snapshot chunk, in bytes. Also limits the total size of the entries in one message, unless a single entry is
    /// larger.
    package var batchBytes: Int
    /// How long the leader waits before sending entries to followers that aren't needed for a quorum. Nil means no delay.
    package var deferral: MonotonicTime.Duration?

    package init(
        id: RaftNodeID, heartbeatInterval: MonotonicTime.Duration = .milliseconds(50),
        electionTimeout: MonotonicTime.Duration = .milliseconds(250), isWitness: Bool = false,
        votersMaximum: Int = .max, replacement: MonotonicTime.Duration = .seconds(300),
        entriesKept: UInt64 = Limits.raftEntriesKept, batchBytes: Int = Limits.raftBatchBytesMaximum,
        deferral: MonotonicTime.Duration? = nil
    ) {
        self.id = id
        self.heartbeatInterval = heartbeatInterval
        self.electionTimeout = electionTimeout
        self.isWitness = isWitness
        self.votersMaximum = votersMaximum
        self.replacement = replacement
        self.entriesKept = entriesKept
        self.batchBytes = batchBytes
        self.deferral = deferral
    }
}
