// Compatibility of log entries that only summarize a large change (`LargeChange.Summary`) with replicas of release 0.1.0, which
// can't decode them.
//
// The leader writes such entries only if every member has announced that it supports them. A replica without that support that
// joins later receives a snapshot instead of the log up to the last such entry.
import Primitives

struct LargeChangeCompatibility {
    /// The replicas whose last hello announced that they can decode change summaries.
    var readers: Set<RaftNodeID> = []
    /// The index of the last entry with a summary, and the last entry covered by the newest snapshot since startup.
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

    /// Records `index` as the last entry with a summary, if its `mutations` include a large change.
    mutating func recordLargeChangeIndex(in mutations: [Mutation], at index: UInt64) {
        for case .large in mutations {
            summaries.last = index
            return
        }
    }

    /// Returns whether a message must be withheld because its receiver may be unable to decode the entries. If so, requests a
    /// snapshot or compacts the log past those entries, so that the receiver is sent the snapshot instead.
    mutating func withholdIfPeerCannotDecode(_ message: RaftMessage, to node: RaftNodeID) -> Bool {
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
