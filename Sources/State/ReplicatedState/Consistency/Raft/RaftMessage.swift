// Raft's messages between the replicas of a group. The link on which a message arrives identifies its sender.

package struct RaftMessage: Hashable, Sendable {
    /// The sender's current term.
    package var term: UInt64
    package var body: Body

    package init(term: UInt64, _ body: Body) {
        self.term = term
        self.body = body
    }

    package enum Body: Hashable, Sendable {
        /// Rejects a message of a stale term, and carries only the current term.
        case term
        case requestVote(RequestVote)
        case requestVoteReply(RequestVoteReply)
        case appendEntries(AppendEntries)
        case appendEntriesReply(AppendEntriesReply)
        /// The leader's commit index, capped at the receiver's match index. It has no reply.
        case committed(UInt64)
        /// Requests a read index from the leader. The value identifies the attempt, and the reply echoes it.
        case readIndex(UInt64)
        case readIndexReply(UInt64, index: UInt64)
        case request(RaftRequestID, [UInt8])
        case installSnapshot(InstallSnapshot)
        /// The follower has received `offset` bytes of this snapshot.
        case installSnapshotReply(RaftSnapshotID, offset: UInt64)
        /// Completes a leadership transfer: the receiver's log is up to date, so it starts an election immediately.
        case timeoutNow
    }

    package struct RequestVote: Hashable, Sendable {
        package var last: RaftLogPosition
        /// Whether this is a pre-vote, which only asks whether the receiver would vote. A pre-vote starts no new term and records
        /// no vote.
        package var isPreVote: Bool
        /// Whether the leader requested this election, in which case followers vote even though they have a leader.
        package var isLeadershipTransfer: Bool
    }

    package struct RequestVoteReply: Hashable, Sendable {
        package var isPreVote: Bool
        package var isGranted: Bool
    }

    package struct AppendEntries: Hashable, Sendable {
        /// The position of the entry before `entries`: the Raft paper's prevLogIndex and prevLogTerm.
        package var previous: RaftLogPosition
        package var leaderCommit: UInt64
        /// The number of the leader's heartbeat round. The reply echoes the number, to confirm that the sender was still the
        /// leader. Reads depend on that confirmation.
        package var round: UInt64
        package var entries: [RaftEntry]
    }

    package struct AppendEntriesReply: Hashable, Sendable {
        package var round: UInt64
        package var outcome: Outcome

        package enum Outcome: Hashable, Sendable {
            /// The follower's log matches the leader's up to this index, and is durable up to it.
            case matches(UInt64)
            /// The follower has no matching entry at the index `previous`. `matchHint` is the latest position at which the
            /// follower's log may match the leader's.
            case differs(previous: UInt64, matchHint: RaftLogPosition)
        }
    }

    package struct InstallSnapshot: Hashable, Sendable {
        package var snapshot: RaftSnapshotID
        package var offset: UInt64
        package var round: UInt64
        package var bytes: [UInt8]
    }
}

/// Identifies an encoded snapshot while its chunks are transferred.
package struct RaftSnapshotID: Hashable, Sendable {
    package var lastIncluded: RaftLogPosition
    package var bytes: UInt64
    package var checksum: UInt32
}
