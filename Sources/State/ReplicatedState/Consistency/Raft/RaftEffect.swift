/// An action that `RaftCore` asks its owner to perform.
package enum RaftEffect: Hashable, Sendable {
    /// Append the record to the durable log, and call `handlePersisted` once it is on disk.
    case persist(RaftDiskRecord)
    case send(to: RaftNodeID, RaftMessage)
    /// Apply the entry to the committed state. Skip it if `isRepeated` is true, which means that the entry's request has already
    /// run. Successive `committed` effects have consecutive indices, unless a snapshot was installed between them.
    case committed(index: UInt64, RaftEntry, isRepeated: Bool)
    /// The entries from this index on were removed from the log. A former leader may already have applied some of them.
    case truncated(from: UInt64)
    /// This replica is now the leader. It must run requests on the committed state with all uncommitted entries applied.
    case becameLeader(term: UInt64)
    /// This replica now follows the given leader, which is nil if no leader is known.
    case becameFollower(RaftNodeID?)
    /// Run this request, and pass its ID and answer to `proposeEntry` whether or not it succeeds. The owner may queue requests,
    /// but must propose them in order, and must drop the queued ones if this replica stops being the leader.
    case execute(RaftRequestID, [UInt8])
    /// A request passed to `submitRequest` was committed, with this answer.
    case answered(number: UInt64, [UInt8])
    /// The reads with these IDs may now run on the committed state.
    case readable([UInt64])
    /// A follower needs entries that were compacted out of the log, and so needs a snapshot. After performing all other effects,
    /// call `supplyRequestedSnapshot` with the committed state.
    case snapshotWanted
    /// Replace all data on disk with this snapshot, load its state, and call `finishSnapshotInstall`.
    case install(RaftSnapshot)
    /// Another replica has violated the protocol. Its message is ignored.
    case fault(String)
}

/// Deliberate defects that the tests must detect.
package enum InjectedRaftDefect: CaseIterable, PlantedDefectKind {
    case none
    /// Defect: a leader commits an entry of an earlier term as soon as a majority of replicas has the entry.
    case commitsOldTerm
    /// Defect: a replica votes without checking that the candidate's log is up to date.
    case votesForStale
    case forgetsVotes
    /// Defect: a replica sends a vote or an acknowledgement before it has saved the vote or the acknowledged entries to disk.
    case speaksBeforeDisk
    /// Defect: the leader counts itself toward the quorum for an entry before it has written that entry to its own disk.
    case countsUnstored
    /// Defect: every AppendEntries, even a delayed one, truncates the log after its entries.
    case truncatesAlways
    /// Defect: a follower acknowledges its entire log, even entries that it hasn't compared with the leader's log.
    case matchesAll
    /// Defect: a follower commits up to the leader's commit index, even entries that aren't known to match.
    case commitsUnmatched
    /// Defect: a follower appends the leader's entries without checking the term of the entry that precedes them (`previous`).
    case skipsPrevious
    /// Defect: a retried request is executed again.
    case runsTwice
    /// Defect: the leader confirms its leadership for a read with heartbeats that it sent before the read arrived.
    case reusesRound
    /// Defect: a replica's new request for a read index reuses the number of its previous request. A stale reply is then taken as
    /// the reply to the new request.
    case reusesContext
    /// Defect: a new leader tells readers which log index to wait for before it has committed an entry of its own term.
    case readsBeforeStart
    /// Defect: the leader answers a read without confirming that it is still the leader.
    case readsAlone
    /// Defect: during joint consensus, the new voters decide without the old voters.
    case ignoresOutgoing
    /// Defect: a membership change skips the joint consensus.
    case changesAtOnce
    /// Defect: a replica retains its old membership after installing a snapshot.
    case keepsOldMembers
    /// Defect: a replica that installs a snapshot retains log entries that conflict with the leader's log.
    case keepsConflict
    /// Defect: if an AppendEntries message starts with entries that the follower's snapshot has replaced, the follower treats the
    /// message as a conflict and truncates its log.
    case truncatesCompacted
    /// Defect: a follower installs a snapshot although its log already includes the snapshot's last entry.
    case installsOlder
    /// Defect: a snapshot doesn't store which client requests have already run.
    case dropsSessions
    /// Defect: while sending a snapshot to a follower, the leader starts over with a new snapshot after each chunk.
    case renewsSnapshots
    /// Defect: the witness (a member that stores no data) counts toward the commit quorum even while both data replicas are voters.
    case countsWitness
    /// Defect: the member that votes but stores no data (the witness) acknowledges a log position without recording that position.
    case forgetsMark
    /// Defect: a leader doesn't step down when a majority stops responding.
    case leadsForever
    /// Defect: elections skip the pre-vote, and replicas vote even if they have a current leader.
    case skipsPreVote
    /// Defect: a lost message isn't sent again.
    case neverRepeats
    /// Defect: if the log file has several entries for one index, recovery picks the entry with the later term instead of the
    /// entry that was written last.
    case recoversByTerm
    /// Defect: a saved snapshot replaces the whole log on disk, but omits the log's uncommitted entries.
    case savesCommitted
}
