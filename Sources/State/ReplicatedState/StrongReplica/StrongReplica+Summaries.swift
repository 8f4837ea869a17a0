// Entries that name a large change and don't list it (`LargeChange.Summary`), beside replicas of the first release,
// which can't read them.
//
// The leader writes them only where every member has said that it reads them. A replica that joins later and doesn't
// gets a snapshot in place of the log up to the last such entry.
import Primitives

struct SummaryFacts {
    /// Replicas whose last hello said that they read summaries.
    var readers: Set<RaftNodeID> = []
    /// The last entry with a summary, and the last entry of the newest snapshot since the start.
    var last: UInt64 = 0
    var saved: UInt64 = 0
    var isSaving = false
}

extension StrongReplica {
    package mutating func takeJobs() -> [BackgroundJob] { server.keyspace.large.takeJobs() }

    var maySummarize: Bool {
        guard server.keyspace.large.isEnabled, let core else { return false }
        return core.members.all.allSatisfy { $0 == core.id || summaries.readers.contains($0) }
    }

    /// These are the mutations of the entry at `index`.
    mutating func noteSummaries(in mutations: [Mutation], at index: UInt64) {
        for case .large in mutations {
            summaries.last = index
            return
        }
    }

    /// Whether a message has entries that its receiver may not be able to read. If so, the log is cut behind them as soon
    /// as a snapshot allows it, and the receiver is sent a snapshot.
    mutating func withholds(_ message: RaftMessage, from node: RaftNodeID) -> Bool {
        guard case .appendEntries(let append) = message.body, !append.entries.isEmpty,
            append.previous.index < summaries.last, !summaries.readers.contains(node),
            peers.contains(where: { $0.node == node })
        else { return false }
        summaries.last = min(summaries.last, position)
        if summaries.saved >= summaries.last {
            core?.compact(through: summaries.last, keepsEntries: false)
        } else if !summaries.isSaving {
            summaries.isSaving = true
            isSaveWanted = true
        }
        return true
    }
}
