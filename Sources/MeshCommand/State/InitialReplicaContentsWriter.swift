import ArgumentParser
import HostSupport
import Identity
import Primitives
import ReplicatedState
import StateFiles
import SystemIO
import Workloads

extension StateLogContents.ConsistencyMode: ExpressibleByArgument {}

/// Initializes a new state store's log with the contents of an existing replica.
struct InitialReplicaContentsWriter {
    let kind: StateLogContents.ConsistencyMode
    /// The replica group that the new files belong to.
    let files: StateGroupID
    var hasUsers = true

    /// Writes `contents` to the new replica's log.
    ///
    /// - Parameter parent: the parent of the replica's directory.
    func write(_ contents: StateLogContents, to log: inout SynchronousStateLog, beneath parent: String) throws
    {
        let now = Now(monotonic: MonotonicTime(nanoseconds: 0), wall: WallTime.current())
        let seed = UInt64.random(in: .min ... .max)
        let name: [UInt8]
        do { name = try log.directory.replicaName() } catch {
            throw CommandError(
                "cannot determine the name of the state replica in \(log.directory.path): \(error.detail)",
                fix: "check the disk")
        }
        func take(_ group: UInt64) throws {
            let taken: StateLogContents
            do {
                taken = try contents.makeInitialLogForNewReplica(
                    mode: kind, replicaName: name, fileGroup: files, raftGroup: group, at: now, seed: seed,
                    includesUsers: hasUsers)
            } catch {
                throw CommandError("cannot read the state: \(error)", fix: "update mesh")
            }
            try log.writeAndClose(taken)
        }
        guard kind == .strong else { return try take(0) }
        _ = try RaftGroupFile.createGroup(in: parent, take)
    }
}

extension SynchronousStateLog {
    /// Writes all contents, and closes the log cleanly.
    mutating func writeAndClose(_ contents: StateLogContents) throws(CommandError) {
        if !contents.chunks.isEmpty { try writeSnapshot(contents.chunks) }
        for record in contents.records { try append(record.payload, type: record.type) }
        try close()
    }
}

extension StateGroupID {
    /// Returns the replica group ID that a workload's state files must carry, for the consistency mode `kind` and this host's
    /// trust domain.
    static func deriveForWorkload(
        _ workload: WorkloadName, consistency kind: StateLogContents.ConsistencyMode, paths: MeshPaths
    ) throws(CommandError) -> StateGroupID {
        guard FileStatus(paths.trustBundleFile) != nil else {
            throw CommandError(
                "there is no trust domain in \(paths.state) yet, and replicated state requires one",
                fix: "join a domain (mesh trust install), or launch a workload to create a local one",
                exitCode: 1)
        }
        let bytes = try FileContent.read(
            paths.trustBundleFile, atMost: Limits.trustBundleBytesMaximum + 1)
        guard let bundle = try? TrustBundle(canonical: bytes),
            let group = StateGroupID(
                kind == .strong
                    ? ReplicaGroupID.forStrongState(of: workload, in: bundle.id)
                    : ReplicaGroupID.forEventualState(of: workload, in: bundle.id))
        else {
            throw CommandError("\(paths.trustBundleFile) isn't a trust bundle", fix: "see `mesh trust show`")
        }
        return group
    }
}
