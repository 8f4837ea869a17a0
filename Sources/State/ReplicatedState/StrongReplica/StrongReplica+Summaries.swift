// Keeps summary entries away from replicas of release 0.1.0, which can't decode them. A summary entry is a log entry that only
// summarizes a large change (`LazyMutationBatch.CompactForm`).
//
// The leader writes summary entries only if every member has announced support for them. If a replica without that support joins
// later, a snapshot replaces the log up to the last summary entry for that replica.
import Primitives

struct ChangeSummaryCompatibility {
    /// The replicas that can decode log entries that only summarize a large change, according to each replica's last hello message.
    var readers: Set<RaftNodeID> = []
    /// `last` is the index of the last log entry that only summarizes a large change. `saved` is the index of the last entry in
    /// the newest snapshot since startup.
    var last: UInt64 = 0
    var saved: UInt64 = 0
    var isSaving = false
}

extension StrongReplica {
    package mutating func takeBackgroundJobs() -> [BackgroundJob] { server.keyspace.large.takePendingJobs() }

    var allMembersReadSummaries: Bool {
        guard server.keyspace.large.isEnabled, let core else { return false }
        return core.members.allMembers.allSatisfy { $0 == core.id || summaries.readers.contains($0) }
    }

    /// If `mutations` include a large change, remembers `index` as the last log entry that holds a summary of such a change.
    mutating func recordIndexIfLargeChange(in mutations: [Mutation], at index: UInt64) {
        for case .large in mutations {
            summaries.last = index
            return
        }
    }

    /// Returns whether to withhold a Raft message, because the receiver may be unable to decode log entries that summarize a
    /// large change. In that case the receiver must get a snapshot instead, so this method requests a snapshot or compacts the
    /// log past those entries.
    mutating func withholdIfPeerLacksSummarySupport(_ message: RaftMessage, to node: RaftNodeID) -> Bool {
        guard case .appendEntries(let append) = message.body, !append.entries.isEmpty,
            append.previous.index < summaries.last, !summaries.readers.contains(node),
            peers.contains(where: { $0.node == node })
        else { return false }
        summaries.last = min(summaries.last, appliedIndex)
        if summaries.saved >= summaries.last {
            core?.compactLog(through: summaries.last, keepsEntries: false)
        } else if !summaries.isSaving {
            summaries.isSaving = true
            isSaveWanted = true
        }
        return true
    }
}
