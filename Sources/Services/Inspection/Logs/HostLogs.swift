// The selected lines of this host's logs, for the command that is typed here or for another host.

import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

/// The first byte of a message to a host that reads logs.
enum LogFrame: UInt8 {
    /// A `LogOrigin`, which has the next number.
    case origin
    /// Lines of an origin's number, a space and an entry.
    case entries
    /// All that is written was sent: `written`, `missed`, and the host's `time`.
    case pause
}

package final class HostLogs {
    private let selection: LogSelection
    private let paths: MeshPaths
    private let covers: (String) -> Bool
    private var directories: [OutputDirectory] = []
    /// For each directory, the time before which its lines are skipped.
    private var starts: [[UInt8]] = []
    private(set) var origins: [LogOrigin] = []
    private var output = MergedOutput([], last: nil, since: nil)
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
        // Each file of each log is open.
        var limit = rlimit()
        getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)
        limit.rlim_cur = max(limit.rlim_cur, min(limit.rlim_max, 1 << 16))
        setrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)
        output = MergedOutput(
            newDirectories(), last: selection.last, since: selection.since.map { Array($0.utf8) },
            only: selection.only, filter: filter)
    }

    var isWritten: Bool { directories.contains(where: \.isWritten) }
    var hasMissed: Bool { output.hasMissed }

    /// The next entry, and the number of its origin; nil where there is none now.
    func next() -> (line: OutputLine, directory: Int)? {
        while let (line, directory) = output.next() {
            if !line.time.lexicographicallyPrecedes(starts[directory]) { return (line, directory) }
        }
        return nil
    }

    /// When the workload got its image's files on this host, as a log writes times. A launch records that before its program starts.
    private func start(of workload: String) -> [UInt8] {
        guard selection.isOfCurrentFiles, let name = try? WorkloadName(argument: workload) else { return [] }
        let changes: String = paths.managedChangesDirectory(name)
        let times: [Int64] = FileBytes.names(in: changes).compactMap { number in
            var status = stat()
            guard stat("\(changes)/\(number)/base", &status) == 0 else { return nil }
            return Int64(status.st_mtim.tv_sec) * 1_000 + Int64(status.st_mtim.tv_nsec) / 1_000_000
        }
        let hasImage: Bool = StoredOrders.spec(of: name, in: paths)?.imageNames.isEmpty != true
        guard let time = times.min() ?? (hasImage ? WallTime.current().milliseconds : nil) else { return [] }
        return Array(WallTime(milliseconds: time).rfc3339.utf8)
    }

    /// Looks for more lines, and now and then for instances that are new.
    func wake() {
        output.wake()
        if MonotonicTime.awakeMilliseconds() >= nextCheckAt {
            for directory in newDirectories() { output.add(directory) }
        }
    }

    private func newDirectories() -> [OutputDirectory] {
        nextCheckAt = MonotonicTime.awakeMilliseconds() + 500
        let known = Set(directories.map(\.path))
        let candidates = OutputDirectory.all(in: paths).filter {
            !known.contains($0.path) && selection.matches($0.workload) && covers($0.workload)
                && $0.program == selection.program ?? $0.program
        }
        let kept = candidates.isEmpty ? [] : (try? RunnerClient(paths)?.list()) ?? []
        var found: [OutputDirectory] = []
        for directory in candidates {
            // Directories have no fixed instance. One that nobody writes may be of any that has ended.
            let writer = directory.writer ?? 0
            let numbers = kept.filter {
                $0.workload.description == directory.workload && $0.process == writer
            }
            .map(\.number)
            guard selection.matches(directory.workload, numbers: numbers) else { continue }
            found.append(directory)
            starts.append(start(of: directory.workload))
            origins.append(
                LogOrigin(
                    path: directory.path, workload: directory.workload,
                    number: writer == 0 ? 0 : numbers.first ?? 0, program: directory.program))
        }
        directories += found
        return found
    }

    package func serve(send: ([UInt8]) throws -> Void, pause: (_ milliseconds: Int) throws -> Void) throws {
        var (told, pausesAt, hasSent, sentAt) = (0, 0, false, MonotonicTime.awakeMilliseconds())
        while true {
            let isWritten = isWritten
            let time = WallTime.current().rfc3339
            for origin in origins.dropFirst(told) {
                try send([LogFrame.origin.rawValue] + origin.json.bytes)
            }
            told = origins.count
            while let batch = batch() {
                try send(batch)
                (hasSent, sentAt) = (true, MonotonicTime.awakeMilliseconds())
            }
            if hasSent || MonotonicTime.awakeMilliseconds() >= pausesAt {
                let state = JSON.object([
                    "written": .bool(isWritten), "missed": .bool(hasMissed), "time": .text(time),
                ])
                try send([LogFrame.pause.rawValue] + state.bytes)
                pausesAt = MonotonicTime.awakeMilliseconds() + 1_000
                hasSent = false
            }
            guard selection.follows else { return }
            // A host may serve hundreds of quiet logs. Their pause is shorter than the time that the reader holds a line.
            try pause(MonotonicTime.awakeMilliseconds() - sentAt > 2_000 ? 200 : 50)
            wake()
        }
    }

    private func batch() -> [UInt8]? {
        var bytes = [LogFrame.entries.rawValue]
        while bytes.count < 56 << 10, let (line, directory) = next() {
            bytes += "\(directory) ".utf8
            bytes += line.entry(isWhole: line.isWhole)
            bytes.append(UInt8(ascii: "\n"))
        }
        return bytes.count > 1 ? bytes : nil
    }
}
