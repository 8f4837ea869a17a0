/// An action that `RaftCore` asks its owner to perform.
package enum RaftEffect: Hashable, Sendable {
    /// Append this to the log; `persisted` says when it is durable.
    case persist(RaftRecord)
    case send(to: RaftNodeID, RaftMessage)
    /// Apply this to the committed state, unless it has run before. The indices have no gap.
    case committed(index: UInt64, RaftEntry, isRepeated: Bool)
    /// These entries and all after them are gone from the log; a replica that led may have applied some of them.
    case truncated(from: UInt64)
    /// This replica leads from now on: the state on which it runs requests is the committed one with all `entries`
    /// after it.
    case becameLeader(term: UInt64)
    /// This replica follows the given leader; nil: no leader is known.
    case becameFollower(RaftNodeID?)
    /// Run this request, and call `propose` with its ID before anything else, whatever came of it.
    case execute(RaftRequestID, [UInt8])
    /// A request of `submit` is committed, with this answer.
    case answered(number: UInt64, [UInt8])
    /// These reads may run on the committed state now.
    case readable([UInt64])
    /// Call `provideSnapshot` with the committed state, for a replica that lags behind the log, once all other effects are
    /// carried out.
    case snapshotWanted
    /// Put this on the disk in place of everything, take its state, and call `installed`.
    case install(RaftSnapshot)
    /// Another replica has violated the protocol. Its message is ignored.
    case fault(String)
}

/// Deliberate defects that the tests must detect.
package enum RaftMutant: CaseIterable, DefectKind {
    case none
    /// A leader counts replicas for entries of earlier terms.
    case commitsOldTerm
    /// A candidate's log isn't looked at.
    case votesForStale
    case forgetsVotes
    /// Votes and acknowledgements don't wait for the disk.
    case speaksBeforeDisk
    /// The leader counts itself before its disk has an entry.
    case countsUnstored
    /// Each message truncates the log after its entries, also one that came late.
    case truncatesAlways
    /// A follower says that all of its log matches.
    case matchesAll
    /// A follower commits what the leader has, whatever it has itself.
    case commitsUnmatched
    /// Whatever is at `previous` matches.
    case skipsPrevious
    /// A retry runs again.
    case runsTwice
    /// Reads share the last round, which was sent before they came.
    case reusesRound
    /// An attempt to read has the number of the one before, so that an answer to that one does for both.
    case reusesContext
    /// A read gets the commit index of a leader that doesn't know it yet.
    case readsBeforeStart
    /// A read is answered without asking whether another leads.
    case readsAlone
    /// The new half of a joint consensus decides alone.
    case ignoresOutgoing
    /// A membership change skips the joint consensus.
    case changesAtOnce
    /// The membership from before a snapshot stays in force.
    case keepsOldMembers
    /// A replica keeps entries after a snapshot that conflict with the leader's.
    case keepsConflict
    /// A message that begins before the snapshot counts as one that differs.
    case truncatesCompacted
    /// A snapshot replaces a log that has more.
    case installsOlder
    /// A snapshot forgets which requests have run.
    case dropsSessions
    /// Each chunk comes from a snapshot of its own.
    case renewsSnapshots
    /// The witness counts while both replicas are in.
    case countsWitness
    /// The witness keeps no position.
    case forgetsMark
    /// A leader that nobody answers goes on.
    case leadsForever
    /// No pre-vote comes before an election, and no leader is protected.
    case skipsPreVote
    /// A lost message isn't repeated.
    case neverRepeats
    /// The record with the later term wins for an index, regardless of the order in the file.
    case recoversByTerm
    /// A snapshot holds what is committed, and stands for all records so far.
    case savesCommitted
}
