// Deletes the flow records of exited instances that exceed the retention limits (`FlowRecordCleanupPlanner`).
//
//   STATE/records/NAMESPACE/NAME/INSTANCE.jsonl[.N]
//                               /kept               the retention limit, if the workload's config sets one
//                .rights/NAMESPACE.NAME             `WorkloadConfiguration.accessRules` of the last instance
//                .swept                             its mtime is the last sweep of all workloads
//
// A running instance has a directory in the runtime directory, and holds a lock on the file that it is writing.

import Glibc
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct FlowRecordSweeper {
    private let paths: MeshPaths
    private let workload: WorkloadName
    private let instance: String
    private let bound: FlowRecordRetentionLimits
    @Boxed private var rights: WorkloadConfiguration?
    private var last: MonotonicTime?

    init(
        paths: MeshPaths, workload: WorkloadName, instance: InstanceID, bound: FlowRecordRetentionLimits,
        rights: WorkloadConfiguration? = nil
    ) {
        self.rights = rights
        self.paths = paths
        self.workload = workload
        self.instance = "\(instance)"
        self.bound = bound
    }

    private var root: String { paths.state + "/records" }

    /// Sweeps this workload's records, or those of all workloads if no sidecar has done so for an hour.
    ///
    /// - Parameter isUrgent: whether to sweep regardless of the interval, because this instance's file has been rotated.
    /// - Returns: a summary of the deleted records.
    mutating func deleteExpiredRecords(isUrgent: Bool, at now: Now) -> [RemovedFlowRecordsSummary] {
        if let last, !isUrgent, now.monotonic < last + FlowRecordSweeper.pause { return [] }
        if last == nil {
            writeRetentionLimitFile()
            if let rights { FlowRecordSweeper.saveWorkloadAccessRules(rights, in: paths) }
        }
        last = now.monotonic
        let seconds = now.wall.seconds
        var places = ["\(workload)"]
        let mark = root + "/.swept"
        if seconds - (FlowRecordSweeper.fileStatus(at: mark).map { Int64($0.st_mtim.tv_sec) } ?? 0)
            >= Int64(FlowRecordSweeper.pause.milliseconds / 1_000)
        {
            let file = open(mark, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o600)
            if file >= 0 { close(file) }
            places = FlowRecordSweeper.directoryEntries(root).flatMap { space in
                FlowRecordSweeper.directoryEntries("\(root)/\(space)").map { "\(space)/\($0)" }
            }
        }
        var sweep = FlowRecordCleanupPlanner()
        var files: [FlowRecordCleanupPlanner.InstanceRecordFiles: [String]] = [:]
        for place in places {
            sweep.bounds[place] = retentionLimit(of: place)
            for (series, names) in recordFilesByInstance(of: place) { files[series] = names }
        }
        let over = sweep.recordsToRemove(Array(files.keys), at: seconds).filter {
            deleteRecordFiles(of: $0, named: files[$0] ?? [])
        }
        for place in Set(over.map(\.workload)).subtracting(["\(workload)"]) {
            if FlowRecordSweeper.directoryEntries("\(root)/\(place)") == ["kept"] {
                unlink("\(root)/\(place)/kept")
            }
            if rmdir("\(root)/\(place)") == 0 { unlink(paths.accessRulesFile(place)) }
        }
        return RemovedFlowRecordsSummary.summariesPerWorkload(of: over)
    }

    private static let pause = MonotonicTime.Duration.seconds(3600)

    static func saveWorkloadAccessRules(_ rights: WorkloadConfiguration, in paths: MeshPaths) {
        let path = paths.accessRulesFile("\(rights.workload)")
        let bytes = rights.encoded()
        guard FileBytes.read(path, limit: Limits.smallFileBytesMaximum) != bytes else { return }
        try? FlowRecordFileAppender.createParentDirectories(of: path)
        try? FileBytes.replace(path, with: bytes, isDurable: false)
    }

    // MARK: Retention limits

    /// Saves this workload's retention limit for other sidecars.
    private func writeRetentionLimitFile() {
        let path = "\(root)/\(workload)/kept"
        guard bound != FlowRecordRetentionLimits() else {
            unlink(path)
            return
        }
        try? FlowRecordFileAppender.createParentDirectories(of: path)
        try? FileBytes.replace(path, with: Array(bound.description.utf8), isDurable: false)
    }

    private func retentionLimit(of location: String) -> FlowRecordRetentionLimits? {
        guard let bytes = FileBytes.read("\(root)/\(location)/kept", limit: Limits.smallFileBytesMaximum)
        else {
            return nil
        }
        return try? ConfigurationGrammar.parseRecordRetention(String(decoding: bytes, as: UTF8.self))
    }

    // MARK: Files

    /// Returns the record files of each instance of a workload, newest first.
    private func recordFilesByInstance(of location: String) -> [FlowRecordCleanupPlanner.InstanceRecordFiles:
        [String]]
    {
        var found: [String: (series: FlowRecordCleanupPlanner.InstanceRecordFiles, files: [String])] = [:]
        for name in FlowRecordSweeper.directoryEntries("\(root)/\(location)").sorted(
            by: FlowRecordSweeper.isNewerRecordFile)
        {
            guard let dot = name.firstIndex(of: "."), name[dot...].hasPrefix(".jsonl"),
                let status = FlowRecordSweeper.fileStatus(at: "\(root)/\(location)/\(name)")
            else { continue }
            let instance = String(name[..<dot])
            var entry =
                found[instance]
                ?? (
                    FlowRecordCleanupPlanner.InstanceRecordFiles(
                        workload: location, instance: instance, bytes: 0, modified: 0,
                        isRunning: instance == self.instance
                            || access("\(paths.instancesDirectory)/\(instance.prefix(16))", F_OK) == 0), []
                )
            entry.series.bytes += UInt64(max(0, status.st_blocks)) * 512
            entry.series.modified = max(entry.series.modified, Int64(status.st_mtim.tv_sec))
            entry.files.append(name)
            found[instance] = entry
        }
        return Dictionary(uniqueKeysWithValues: found.values.map { ($0.series, $0.files) })
    }

    /// Orders record file names from newest to oldest: `x.jsonl`, then `x.jsonl.1`, then `x.jsonl.10`.
    private static func isNewerRecordFile(_ one: String, than other: String) -> Bool {
        (one.utf8.count, one) < (other.utf8.count, other)
    }

    /// Deletes an instance's record files unless they are locked, and returns whether all are gone. The newest is deleted first,
    /// so that after a failure the remaining files still start at the beginning of the hash chain.
    private func deleteRecordFiles(
        of series: FlowRecordCleanupPlanner.InstanceRecordFiles, named names: [String]
    ) -> Bool {
        let directory = "\(root)/\(series.workload)"
        let file = open("\(directory)/\(series.instance).jsonl", O_RDONLY | O_CLOEXEC)
        defer { if file >= 0 { close(file) } }
        if file >= 0, flock(file, LOCK_EX | LOCK_NB) < 0, errno == EAGAIN { return false }
        return names.allSatisfy { unlink("\(directory)/\($0)") == 0 || errno == ENOENT }
    }

    private static func fileStatus(at path: String) -> stat? {
        var status = stat()
        return lstat(path, &status) == 0 ? status : nil
    }

    private static func directoryEntries(_ path: String) -> [String] {
        FileBytes.entryNames(inDirectory: path).filter { $0 != ".swept" }
    }
}
