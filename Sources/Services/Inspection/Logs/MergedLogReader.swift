// Merges the log entries of this host's instances in time order.

import HostSupport
import Primitives
import Workloads

struct MergedLogReader {
    private var readers: [LogDirectoryReader]
    /// The indices of the directory readers that had no more entries when last asked.
    private var idle: Set<Int> = []
    private var tail = LogTailFilter()
    private let filter: LogFilter?
    /// Entries older than this are skipped.
    private let since: [UInt8]?
    /// The only one of the program's streams to include; nil for both. mesh's own notices are included in either case.
    private let only: OutputLine.Stream?

    /// - Parameters:
    ///   - last: the maximum number of lines of each workload; nil for all.
    ///   - since: the earliest time to include, such as `2026-03-01T12:34:56`.
    init(
        _ directories: [LogDirectory], last: Int?, since: [UInt8]?, only: OutputLine.Stream? = nil,
        filter: LogFilter? = nil
    ) {
        self.since = since
        self.only = only
        self.filter = filter
        readers = []
        for directory in directories { add(directory) }
        guard let last else { return }
        var lines: [String: Int] = [:]
        for index in readers.indices {
            var reader = readers[index]
            lines[reader.directory.workload, default: 0] += reader.skipFilesBeforeLastLines(
                count: last, where: matchesStreamAndTimeFilters)
            readers[index] = reader
        }
        tail = LogTailFilter(keeping: last, of: lines)
    }

    /// Adds a log directory to read. Directories are numbered in the sequence in which they are added.
    mutating func add(_ directory: LogDirectory) {
        let second = since.flatMap {
            WallTime.seconds(rfc3339: String(decoding: $0.prefix(19), as: UTF8.self) + "Z")
        }
        // Allow two seconds of slack, because the kernel's file timestamps lag a little.
        readers.append(LogDirectoryReader(directory, filter: filter, since: second.map { $0 - 2 }))
    }

    private func matchesStreamAndTimeFilters(_ line: OutputLine) -> Bool {
        let isOther = only != nil && line.stream != only && line.stream != .mesh
        return !isOther && since.map(line.time.lexicographicallyPrecedes) != true
    }

    var hasMissed: Bool { readers.contains(where: \.hasMissed) }

    /// Makes `next` check the idle readers again.
    mutating func recheckIdleReadersOnNextRead() { idle = [] }

    /// Returns the next entry and the number of its directory, or nil if there is none at the moment.
    mutating func next() -> (line: OutputLine, directory: Int)? {
        while let index = readerWithEarliestLine(), let line = readers[index].takeCurrentEntry() {
            if matchesStreamAndTimeFilters(line),
                tail.shouldKeep(line, of: readers[index].directory.workload, from: index)
            {
                return (line, index)
            }
        }
        return nil
    }

    private mutating func readerWithEarliestLine() -> Int? {
        var best: Int?
        for index in readers.indices where !idle.contains(index) {
            if readers[index].next == nil, !readers[index].advanceToNextEntry() {
                idle.insert(index)
            } else if let known = best, let time = readers[known].next?.time {
                if readers[index].next?.time.lexicographicallyPrecedes(time) == true { best = index }
            } else {
                best = index
            }
        }
        return best
    }
}

/// Skips each workload's earlier log lines, so that only the requested number of final lines remains.
struct LogTailFilter {
    private var skipped: [String: Int] = [:]
    /// The line counter of each log directory, keyed by its number.
    private var counts: [Int: CompletedLineCounter] = [:]

    init(keeping last: Int = 0, of lines: [String: Int] = [:]) {
        skipped = lines.mapValues { $0 - last }.filter { $0.value > 0 }
    }

    mutating func shouldKeep(_ line: OutputLine, of workload: String, from directory: Int) -> Bool {
        guard !skipped.isEmpty, let before = skipped[workload] else { return true }
        let left =
            before - counts[directory, default: CompletedLineCounter()].countCompletedLines(after: line)
        skipped[workload] = left > 0 ? left : nil
        // mesh's notice that the program has exited can end an unterminated line. If that was the last line to skip, keep the notice.
        return line.stream == .mesh && left <= 0
    }
}

/// Counts the program's lines. An unterminated line, such as a prompt, ends when the program does.
struct CompletedLineCounter {
    private var begun: Set<OutputLine.Stream> = []

    /// Counts an entry, and returns how many lines it completes.
    mutating func countCompletedLines(after line: OutputLine) -> Int {
        guard line.stream != .mesh else {
            defer { begun = [] }
            return begun.count
        }
        if line.isWhole { begun.remove(line.stream) } else { begun.insert(line.stream) }
        return line.isWhole ? 1 : 0
    }
}
