// Reads the selected lines of this host's logs, for a local command or for another host.

import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

/// The type byte that starts each message to a host that is reading logs.
enum LogFrameType: UInt8 {
    /// Announces a `LogSourceDirectory`. Directories are numbered in the order of these messages, and log entries refer to those
    /// numbers.
    case origin
    /// Log entries, one per line. Each line starts with the number of the entry's log directory and a space.
    case entries
    /// All log lines written so far have been sent. The JSON payload has `written` (whether a log is still being written),
    /// `missed` (whether output was discarded unread), and the host's `time`.
    case pause
}

package final class HostLogReader {
    private let selection: LogSelection
    private let paths: MeshPaths
    private let covers: (String) -> Bool
    private var directories: [LogDirectory] = []
    /// For each log directory, the earliest timestamp to show. Older lines are skipped.
    private var starts: [[UInt8]] = []
    private(set) var origins: [LogSourceDirectory] = []
    private var output = MergedLogReader([], last: nil, since: nil)
    private var nextCheckAt = 0

    package init(
        _ selection: LogSelection, _ paths: MeshPaths, covers: @escaping (String) -> Bool = { _ in true }
    )
        throws(CommandError)
    {
        self.selection = selection
        self.paths = paths
        self.covers = covers
        let filter = try selection.grep.map { (text) throws(CommandError) in
            try LogFilter(text, ignoresCase: selection.ignoresCase)
        }
        // Raise the open file limit, because every file of every log is held open.
        var limit = rlimit()
        getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)
        limit.rlim_cur = max(limit.rlim_cur, min(limit.rlim_max, 1 << 16))
        setrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)
        output = MergedLogReader(
            discoverNewLogDirectories(), last: selection.last, since: selection.since.map { Array($0.utf8) },
            only: selection.only, filter: filter)
    }

    var isBeingWritten: Bool { directories.contains(where: \.isBeingWritten) }
    var hasMissed: Bool { output.hasMissed }

    /// Returns the next log line and the index of its log directory, or nil if no line is available at the moment.
    func nextLine() -> (line: OutputLine, directory: Int)? {
        while let (line, directory) = output.next() {
            if !line.time.lexicographicallyPrecedes(starts[directory]) { return (line, directory) }
        }
        return nil
    }

    /// Returns the time at which the workload's container files were created on this host, in the log's time format. Older log
    /// lines are skipped. Returns an empty array if no lines need to be skipped. The launcher records the time before its program
    /// starts.
    private func containerCreationTimestamp(of workload: String) -> [UInt8] {
        guard selection.isOfCurrentFiles, let name = try? WorkloadName(argument: workload) else { return [] }
        let changes: String = paths.managedWritableLayersDirectory(of: name)
        let times: [Int64] = FileBytes.entryNames(inDirectory: changes).compactMap { number in
            var status = stat()
            guard stat("\(changes)/\(number)/base", &status) == 0 else { return nil }
            return Int64(status.st_mtim.tv_sec) * 1_000 + Int64(status.st_mtim.tv_nsec) / 1_000_000
        }
        let hasImage: Bool =
            DeploymentOrderDiskReader.readWorkloadSpec(of: name, in: paths)?.imageNames.isEmpty != true
        guard let time = times.min() ?? (hasImage ? WallTime.current().milliseconds : nil) else { return [] }
        return Array(WallTime(milliseconds: time).rfc3339.utf8)
    }

    /// Checks for new lines, and every 500 ms for new instances.
    func pollForUpdates() {
        output.recheckIdleReadersOnNextRead()
        if MonotonicTime.millisecondsExcludingSuspend() >= nextCheckAt {
            for directory in discoverNewLogDirectories() { output.add(directory) }
        }
    }

    private func discoverNewLogDirectories() -> [LogDirectory] {
        nextCheckAt = MonotonicTime.millisecondsExcludingSuspend() + 500
        let known = Set(directories.map(\.path))
        let candidates = LogDirectory.all(in: paths).filter {
            !known.contains($0.path) && selection.matches($0.workload) && covers($0.workload)
                && $0.program == selection.program ?? $0.program
        }
        let kept = candidates.isEmpty ? [] : (try? RunnerClient(paths)?.listInstances()) ?? []
        var found: [LogDirectory] = []
        for directory in candidates {
            // Log directories aren't tied to an instance, so find the instance by the process that writes the log. A directory
            // that no process writes may belong to any exited instance.
            let writer = directory.writer ?? 0
            let numbers = kept.filter {
                $0.workload.description == directory.workload && $0.process == writer
            }
            .map(\.number)
            guard selection.matchesAnyPattern(workload: directory.workload, instanceNumbers: numbers) else {
                continue
            }
            found.append(directory)
            starts.append(containerCreationTimestamp(of: directory.workload))
            origins.append(
                LogSourceDirectory(
                    path: directory.path, workload: directory.workload,
                    number: writer == 0 ? 0 : numbers.first ?? 0, program: directory.program))
        }
        directories += found
        return found
    }

    package func streamLogFrames(send: ([UInt8]) throws -> Void, pause: (_ milliseconds: Int) throws -> Void)
        throws
    {
        var (told, pausesAt, hasSent, sentAt) = (0, 0, false, MonotonicTime.millisecondsExcludingSuspend())
        while true {
            let isWritten = isBeingWritten
            let time = WallTime.current().rfc3339
            for origin in origins.dropFirst(told) {
                try send([LogFrameType.origin.rawValue] + origin.json.bytes)
            }
            told = origins.count
            while let batch = nextBatch() {
                try send(batch)
                (hasSent, sentAt) = (true, MonotonicTime.millisecondsExcludingSuspend())
            }
            if hasSent || MonotonicTime.millisecondsExcludingSuspend() >= pausesAt {
                let state = JSON.object([
                    "written": .bool(isWritten), "missed": .bool(hasMissed), "time": .text(time),
                ])
                try send([LogFrameType.pause.rawValue] + state.bytes)
                pausesAt = MonotonicTime.millisecondsExcludingSuspend() + 1_000
                hasSent = false
            }
            guard selection.follows else { return }
            // Poll quiet logs less often, because a host may serve hundreds of them. The interval stays below the 250 ms for
            // which `DomainLogMerger` holds a line back to sort it.
            try pause(MonotonicTime.millisecondsExcludingSuspend() - sentAt > 2_000 ? 200 : 50)
            pollForUpdates()
        }
    }

    private func nextBatch() -> [UInt8]? {
        var bytes = [LogFrameType.entries.rawValue]
        while bytes.count < 56 << 10, let (line, directory) = nextLine() {
            bytes += "\(directory) ".utf8
            bytes += line.encodedLogFileEntry(isWhole: line.isWhole)
            bytes.append(UInt8(ascii: "\n"))
        }
        return bytes.count > 1 ? bytes : nil
    }
}
