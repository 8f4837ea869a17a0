// Stores deployment orders (decisions to run or stop workloads) on this host's disk, in one file each. A store holds either this
// host's own orders or the domain's.
//
// A submitted order that runs a workload or changes a host is written before it is accepted. A stop or a removal takes effect
// immediately and is written once there is space, because a full disk may be the reason for the stop. The same applies to an
// order from another host.

import Glibc
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

struct DeploymentOrderFileStore {
    private let paths: MeshPaths
    private let scope: DeploymentOrderScope
    /// The encoded deployment orders that couldn't be written to disk yet, by their storage key.
    private var unsaved: [String: [UInt8]] = [:]
    /// When `retrySavingOrdersIfDue` should next try to write the unsaved orders.
    private(set) var next: MonotonicTime?

    init(_ paths: MeshPaths, _ scope: DeploymentOrderScope) {
        self.paths = paths
        self.scope = scope
    }

    func load() -> [(key: String, bytes: [UInt8])] {
        let directory = paths.deploymentOrdersDirectory(scope)
        return FileBytes.entryNames(inDirectory: directory).filter { !$0.hasSuffix(FileBytes.draftSuffix) }
            .compactMap {
                name in
                FileBytes.read(
                    "\(directory)/\(name)", limit: Limits.runnerFrameBytesMaximum, followsLink: false
                )
                .map {
                    (String(name.map { $0 == "+" ? "/" : $0 }), $0)
                }
            }
    }

    mutating func save(_ bytes: [UInt8], as key: String, isSynced: Bool = true) throws(RunnerFailure) {
        try makePrivateDirectory(paths.deploymentOrdersDirectory(scope))
        try performWriteOrThrowRunnerFailure(
            FileBytes.updateIfChanged(paths.deploymentOrderFile(key, scope), with: bytes, isDurable: isSynced)
        )
        unsaved[key] = nil
    }

    mutating func saveOrScheduleRetry(
        _ bytes: [UInt8], as key: String, isSynced: Bool = true, at now: MonotonicTime
    ) {
        do throws(RunnerFailure) { try save(bytes, as: key, isSynced: isSynced) } catch {
            unsaved[key] = bytes
            next = next ?? now + Limits.savingDuration
        }
    }

    mutating func removeOrder(forKey key: String) {
        unsaved[key] = nil
        if unlink(paths.deploymentOrderFile(key, scope)) == 0 {
            DurableFileOperations.syncDirectoryEntry(paths.deploymentOrderFile(key, scope))
        }
    }

    mutating func retrySavingOrdersIfDue(at now: MonotonicTime) {
        guard let due = next, due <= now else { return }
        next = nil
        for (key, bytes) in unsaved { saveOrScheduleRetry(bytes, as: key, at: now) }
    }
}

extension Limits {
    /// The interval between two attempts to write a deployment order to disk.
    static let savingDuration = MonotonicTime.Duration.seconds(2)
}
