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
        /// Asks the leader for a read index. The sender chooses a new number for each attempt.
        case readIndex(UInt64)
        case readIndexReply(UInt64, index: UInt64)
        case request(RaftRequestID, [UInt8])
        case installSnapshot(InstallSnapshot)
        /// The follower has received `offset` bytes of this snapshot.
        case installSnapshotReply(RaftSnapshotID, offset: UInt64)
        /// Ends a leadership transfer: the receiver's log is up to date, and it starts an election at once.
        case timeoutNow
    }

    package struct RequestVote: Hashable, Sendable {
        package var last: RaftPosition
        /// A pre-vote asks whether the receiver would vote, and changes no persistent state.
        package var isPreVote: Bool
        /// The leader has asked for this election, so followers vote although they have a leader.
        package var isLeadershipTransfer: Bool
    }

    package struct RequestVoteReply: Hashable, Sendable {
        package var isPreVote: Bool
        package var isGranted: Bool
    }

    package struct AppendEntries: Hashable, Sendable {
        /// The paper's prevLogIndex and prevLogTerm.
        package var previous: RaftPosition
        package var leaderCommit: UInt64
        /// The reply repeats the round, which confirms that the sender was still the leader. Reads depend on that.
        package var round: UInt64
        package var entries: [RaftEntry]
    }

    package struct AppendEntriesReply: Hashable, Sendable {
        package var round: UInt64
        package var outcome: Outcome

        package enum Outcome: Hashable, Sendable {
            /// The logs are equal up to here, and it is on the disk.
            case matches(UInt64)
            /// `previous` isn't there; the logs may be equal up to `matchHint`, at the latest.
            case differs(previous: UInt64, matchHint: RaftPosition)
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
    package var lastIncluded: RaftPosition
    package var bytes: UInt64
    package var checksum: UInt32
}
