// The selected lines of this host's logs, for the command that is typed here or for another host.

import Glibc
import HostClient
import HostSupport
import Identity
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
    private var folders: [OutputFolder] = []
    private(set) var origins: [LogOrigin] = []
    private var output = MergedOutput([], last: nil, since: nil)
    private var looksAt = 0

    package init(
        _ selection: LogSelection, _ paths: MeshPaths, covers: @escaping (String) -> Bool = { _ in true }
    )
        throws(Complaint)
    {
        (self.selection, self.paths, self.covers) = (selection, paths, covers)
        let filter = try selection.grep.map { (text) throws(Complaint) in
            try LogFilter(text, ignoresCase: selection.ignoresCase)
        }
        // Each file of each log is open.
        var limit = rlimit()
        getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)
        limit.rlim_cur = max(limit.rlim_cur, min(limit.rlim_max, 1 << 16))
        setrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)
        output = MergedOutput(
            newFolders(), last: selection.last, since: selection.since.map { Array($0.utf8) },
            only: selection.only, filter: filter)
    }

    var isWritten: Bool { folders.contains(where: \.isWritten) }
    var hasMissed: Bool { output.hasMissed }

    /// The next entry, and the number of its origin; nil where there is none now.
    func next() -> (line: OutputLine, folder: Int)? { output.next() }

    /// Looks for more lines, and now and then for instances that are new.
    func wake() {
        output.wake()
        if monotonicMilliseconds() >= looksAt { for folder in newFolders() { output.add(folder) } }
    }

    private func newFolders() -> [OutputFolder] {
        looksAt = monotonicMilliseconds() + 500
        let known = Set(folders.map(\.path))
        let candidates = OutputFolder.all(in: paths).filter {
            !known.contains($0.path) && selection.matches($0.workload) && covers($0.workload)
                && $0.program == selection.program ?? $0.program
        }
        let kept = candidates.isEmpty ? [] : (try? RunnerClient(paths)?.list()) ?? []
        var found: [OutputFolder] = []
        for folder in candidates {
            // Folders have no fixed instance. One that nobody writes may be of any that has ended.
            let writer = folder.writer ?? 0
            let numbers = kept.filter { $0.workload.description == folder.workload && $0.process == writer }
                .map(\.number)
            guard selection.matches(folder.workload, numbers: numbers) else { continue }
            found.append(folder)
            origins.append(
                LogOrigin(
                    path: folder.path, workload: folder.workload,
                    number: writer == 0 ? 0 : numbers.first ?? 0, program: folder.program))
        }
        folders += found
        return found
    }

    package func serve(send: ([UInt8]) throws -> Void, pause: (_ milliseconds: Int) throws -> Void) throws {
        var (told, pausesAt, hasSent) = (0, 0, false)
        while true {
            let (isWritten, time) = (isWritten, WallTime.current().rfc3339)
            for origin in origins.dropFirst(told) {
                try send([LogFrame.origin.rawValue] + origin.json.bytes)
            }
            told = origins.count
            while let batch = batch() {
                try send(batch)
                hasSent = true
            }
            if hasSent || monotonicMilliseconds() >= pausesAt {
                let state = JSON.object([
                    "written": .bool(isWritten), "missed": .bool(hasMissed), "time": .text(time),
                ])
                try send([LogFrame.pause.rawValue] + state.bytes)
                (pausesAt, hasSent) = (monotonicMilliseconds() + 1_000, false)
            }
            guard selection.follows else { return }
            try pause(50)
            wake()
        }
    }

    private func batch() -> [UInt8]? {
        var bytes = [LogFrame.entries.rawValue]
        while bytes.count < 56 << 10, let (line, folder) = next() {
            bytes += "\(folder) ".utf8
            bytes += line.entry(isWhole: line.isWhole)
            bytes.append(UInt8(ascii: "\n"))
        }
        return bytes.count > 1 ? bytes : nil
    }
}
