// Merges the log lines of all queried hosts by time, and prints them. A standalone host is treated as a domain of one.
//
// Theory of operation
//
//   Each host sends its lines in order. The earliest line is printed once every host has a line queued, or has reported
//   that it has no more for now. A host's lines are normally read only when its queue is empty, so memory use stays small. To
//   select the last lines of several hosts, those lines are all read first. While following, a new line is held briefly in case
//   other hosts have earlier ones.

import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO
import Workloads

final class DomainLogMerger {
    private(set) var view: DomainQuerySession
    private let selection: LogSelection
    private let own: HostLogReader?
    private let calls: ConcurrentHostQueryClient?
    private var streams: [HostLogQueue] = []
    private(set) var origins: [LogSourceDirectory] = []
    private var printer: LogLineFormatter
    private var tail = LogTailFilter()

    private static let holdMilliseconds = 250
    private static let batchBytes = 64 << 10
    /// The largest number of last lines (`LogSelection.last`) that is selected from the merged log of all hosts. If more lines
    /// are requested, each host selects that many from its own log instead.
    private static let tailMaximum = 100_000

    /// Starts the queries, and returns once each host has reported which logs it has, or has failed.
    init(_ selection: LogSelection, _ view: DomainQuerySession, _ printer: LogLineFormatter) throws {
        self.selection = selection
        self.view = view
        self.printer = printer
        calls = try view.startRemoteQuery(
            HostToHostQuery(kind: .logs, details: selection.json), isLongRunning: selection.follows)
        own = view.includesOwn ? try HostLogReader(selection, view.paths) : nil
        streams = (own == nil ? [] : [HostLogQueue(nil)]) + view.hosts.map(HostLogQueue.init)
        guard let last = selection.last, last <= DomainLogMerger.tailMaximum, calls != nil else {
            fillHostQueues()
            return
        }
        fillHostQueues(readingAllLines: true)
        var (lines, counts): ([String: Int], [Int: CompletedLineCounter]) = ([:], [:])
        for (line, origin) in streams.flatMap(\.lines) {
            lines[origins[origin].workload, default: 0] += counts[origin, default: CompletedLineCounter()]
                .countCompletedLines(after: line)
        }
        tail = LogTailFilter(keeping: last, of: lines)
    }

    /// Prints the merged lines. If the user asked to follow the logs, keeps printing new lines as they arrive.
    ///
    /// - Parameter goesOn: returns whether to keep following. Called when none of the logs is being written.
    func printMergedLines(to output: LogsReport.Output, shouldKeepFollowing goesOn: () -> Bool) throws {
        while true {
            // Decide whether to keep following before reading the logs. The last iteration then still reads everything that was
            // written up to the decision.
            let follows =
                selection.follows && isBeforeSelectionEnd(WallTime.current().rfc3339.utf8)
                && (own?.isBeingWritten == true || streams.contains(where: \.isWritten) || goesOn())
            own?.pollForUpdates()
            for stream in streams where stream.host == nil { stream.isBehind = true }
            let isHeld = try printQueuedLines(holdingBackRecentLines: follows && calls != nil, to: output)
            if !isHeld { printer.flushUnfinishedLines() }
            try flush(to: output)
            guard follows else { break }
            calls?.retryQueriesToLiveHosts { host in
                HostToHostQuery(
                    kind: .logs, details: findOrCreateQueue(forHost: host).prepareToResume(selection).json)
            }
            guard let calls, !isHeld || streams.contains(where: { $0.host != nil && $0.lines.isEmpty }) else {
                usleep(50_000)
                continue
            }
            // The call below returns as soon as another host sends lines. So a short timeout is needed only to poll this host's
            // own logs, and to print recent lines that were delayed in case another host had earlier ones.
            let isIdle: Bool = !isHeld && own?.origins.isEmpty != false
            receiveRemoteLines(
                from: calls.hostsWithOpenCalls.filter { findOrCreateQueue(forHost: $0).lines.isEmpty },
                milliseconds: isIdle ? 500 : 50)
        }
        if own?.hasMissed == true || streams.contains(where: \.hasMissed) {
            try output([], "mesh: some output was discarded before it could be read\n")
        }
    }

    /// Prints the queued lines in time order, and returns whether a recent line is being held back.
    private func printQueuedLines(holdingBackRecentLines holds: Bool, to output: LogsReport.Output) throws
        -> Bool
    {
        let now = MonotonicTime.millisecondsExcludingSuspend()
        let fresh = Array(
            WallTime(milliseconds: WallTime.current().milliseconds - Int64(DomainLogMerger.holdMilliseconds))
                .rfc3339.utf8)
        fillHostQueues()
        while let stream = streamWithEarliestLine(), let (line, origin) = stream.lines.first {
            if holds, stream.arrivedAt > now - DomainLogMerger.holdMilliseconds,
                !line.time.lexicographicallyPrecedes(fresh)
            {
                return true
            }
            _ = stream.popFirstLine()
            if tail.shouldKeep(line, of: origins[origin].workload, from: origin),
                isBeforeSelectionEnd(line.time)
            {
                printer.addLogEntry(line, fromDirectoryIndex: origin)
            }
            if printer.text.count > DomainLogMerger.batchBytes || !printer.remarks.isEmpty {
                try flush(to: output)
            }
            if stream.lines.isEmpty { fillHostQueues() }
        }
        return false
    }

    private func isBeforeSelectionEnd(_ time: some Sequence<UInt8>) -> Bool {
        selection.until.map { time.lexicographicallyPrecedes($0.utf8) } ?? true
    }

    private func streamWithEarliestLine() -> HostLogQueue? {
        var best: (stream: HostLogQueue, time: ArraySlice<UInt8>)?
        for stream in streams {
            guard let time = stream.lines.first?.line.time else { continue }
            if best.map({ time.lexicographicallyPrecedes($0.time) }) ?? true { best = (stream, time) }
        }
        return best?.stream
    }

    private func flush(to output: LogsReport.Output) throws {
        let (text, remarks) = printer.takeFormattedOutput()
        try output(text, remarks + view.takeAccumulatedWarnings())
    }

    // MARK: Reading

    /// Reads lines until each host either has a line in its queue, or has no more lines for now.
    ///
    /// - Parameter wholly: if true, keeps reading until no host has any more lines.
    private func fillHostQueues(readingAllLines wholly: Bool = false) {
        while case let wanted = streams.filter({ $0.isBehind && (wholly || $0.lines.isEmpty) }),
            !wanted.isEmpty
        {
            let hosts = wanted.compactMap(\.host)
            if let own, wanted[0].host == nil { readLocalLines(own, into: wanted[0]) }
            if !hosts.isEmpty {
                receiveRemoteLines(from: hosts, milliseconds: hosts.count == wanted.count ? 100 : 0)
            }
        }
    }

    private func readLocalLines(_ own: HostLogReader, into stream: HostLogQueue) {
        for var origin in own.origins.dropFirst(stream.origins.count) {
            origin.host = view.known.count > 1 ? view.own : nil
            stream.origins.append(findOrRegisterOrigin(origin))
        }
        for _ in 0..<256 {
            guard let (line, directory) = own.nextLine() else {
                stream.isBehind = false
                return
            }
            stream.add(line, from: directory)
        }
    }

    private func receiveRemoteLines(from hosts: [String], milliseconds: Int32) {
        guard let calls else { return }
        for host in Set(hosts).subtracting(calls.hostsWithOpenCalls) {
            findOrCreateQueue(forHost: host).isBehind = false
        }
        for (host, event) in calls.pollEvents(from: hosts, milliseconds: milliseconds) {
            let stream = findOrCreateQueue(forHost: host)
            switch event {
            case .bytes(let bytes):
                let body = bytes.dropFirst()
                switch bytes.first.flatMap(LogFrameType.init) {
                case .origin?:
                    stream.origins.append(
                        findOrRegisterOrigin(
                            LogSourceDirectory(JSON(parsing: Array(body)) ?? .null, on: host)))
                case .entries?: stream.add(entries: body)
                case .pause?: stream.handlePauseMessage(JSON(parsing: Array(body)) ?? .null)
                case nil: break
                }
            case .done: stream.isBehind = false
            case .failed(let failure):
                if !stream.hasFailed { view.recordFailure(host, failure) }
                stream.isBehind = false
                stream.isWritten = false
                stream.hasFailed = true
            }
        }
    }

    private func findOrCreateQueue(forHost host: String) -> HostLogQueue {
        if let known = streams.first(where: { $0.host == host }) { return known }
        // The host has no queue because it wasn't responding when the command started. Create a queue now.
        let stream = HostLogQueue(host)
        stream.isBehind = false
        stream.hasFailed = true
        streams.append(stream)
        return stream
    }

    private func findOrRegisterOrigin(_ origin: LogSourceDirectory) -> Int {
        if let known = origins.firstIndex(of: origin) { return known }
        origins.append(origin)
        printer.registerNextLogDirectory(origin: origin)
        return origins.count - 1
    }
}
