/// An action that `RaftCore` asks its owner to perform.
package enum RaftEffect: Hashable, Sendable {
    /// Append the record to the durable log, and call `handlePersisted` once it is on disk.
    case persist(RaftDiskRecord)
    case send(to: RaftNodeID, RaftMessage)
    /// Apply the entry to the committed state, unless `isRepeated` says that its request has already run. Indices are consecutive.
    case committed(index: UInt64, RaftEntry, isRepeated: Bool)
    /// The entries from this index on were removed from the log. A former leader may already have applied some of them.
    case truncated(from: UInt64)
    /// This replica is now the leader. It must run requests on the committed state with all uncommitted entries applied.
    case becameLeader(term: UInt64)
    /// This replica now follows the given leader, which is nil if no leader is known.
    case becameFollower(RaftNodeID?)
    /// Run this request. Whether or not it succeeds, the next call to `RaftCore` must be `propose` with the request's ID.
    case execute(RaftRequestID, [UInt8])
    /// A request passed to `submit` was committed, with this answer.
    case answered(number: UInt64, [UInt8])
    /// The reads with these IDs may now run on the committed state.
    case readable([UInt64])
    /// After performing all other effects, call `supplyRequestedSnapshot` with the committed state, because a follower needs compacted entries.
    case snapshotWanted
    /// Replace all data on disk with this snapshot, load its state, and call `finishSnapshotInstall`.
    case install(RaftSnapshot)
    /// Another replica has violated the protocol. Its message is ignored.
    case fault(String)
}

/// Deliberate defects that the tests must detect.
package enum InjectedRaftDefect: CaseIterable, PlantedDefectKind {
    case none
    /// Defect: a leader commits entries of earlier terms by counting replicas.
    case commitsOldTerm
    /// Defect: a replica votes without checking that the candidate's log is up to date.
    case votesForStale
    case forgetsVotes
    /// Defect: votes and acknowledgements are sent before their records are on disk.
    case speaksBeforeDisk
    /// Defect: the leader counts itself toward the quorum before an entry is on its disk.
    case countsUnstored
    /// Defect: every AppendEntries, even a delayed one, truncates the log after its entries.
    case truncatesAlways
    /// Defect: a follower reports that its entire log matches the leader's.
    case matchesAll
    /// Defect: a follower commits up to the leader's commit index, even entries that aren't known to match.
    case commitsUnmatched
    /// Defect: a follower doesn't check the term of the entry at `previous`.
    case skipsPrevious
    /// Defect: a retried request is executed again.
    case runsTwice
    /// Defect: reads are confirmed by a heartbeat round that was sent before they arrived.
    case reusesRound
    /// Defect: a read-index attempt reuses the previous attempt's number, so that a stale reply confirms the new attempt.
    case reusesContext
    /// Defect: a new leader supplies a read index before it has committed an entry of its own term.
    case readsBeforeStart
    /// Defect: the leader answers a read without confirming that it is still the leader.
    case readsAlone
    /// Defect: during joint consensus, the new voters decide without the old voters.
    case ignoresOutgoing
    /// Defect: a membership change skips the joint consensus.
    case changesAtOnce
    /// Defect: a replica retains its old membership after installing a snapshot.
    case keepsOldMembers
    /// Defect: after installing a snapshot, a replica retains entries that conflict with the leader's.
    case keepsConflict
    /// Defect: an AppendEntries that starts before the snapshot is treated as a conflict, and truncates the log.
    case truncatesCompacted
    /// Defect: a follower installs a snapshot although its log already includes the snapshot's last entry.
    case installsOlder
    /// Defect: a snapshot omits the record of which requests have run.
    case dropsSessions
    /// Defect: the leader creates a new snapshot for each chunk.
    case renewsSnapshots
    /// Defect: the witness counts toward commits while both replicas are voters.
    case countsWitness
    /// Defect: the witness (a voter without data) acknowledges a log position without recording that position.
    case forgetsMark
    /// Defect: a leader doesn't step down when a majority stops responding.
    case leadsForever
    /// Defect: elections skip the pre-vote, and replicas vote even if they have a current leader.
    case skipsPreVote
    /// Defect: a lost message isn't sent again.
    case neverRepeats
    /// Defect: for each index, recovery picks the record with the later term instead of the last record in the file.
    case recoversByTerm
    /// Defect: a saved snapshot replaces all records so far, but omits the uncommitted entries.
    case savesCommitted
}
