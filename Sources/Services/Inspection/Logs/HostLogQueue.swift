// Buffers one host's log lines for `DomainLogMerger`, and tracks where to resume reading after an interruption.

import HostSupport
import Primitives
import SystemIO
import Workloads

final class HostLogQueue {
    /// The host that sends the lines; nil for the local host.
    let host: String?
    private var queue: ArraySlice<(line: OutputLine, origin: Int)> = []
    /// When the current batch of queued lines began to arrive, in monotonic milliseconds.
    private(set) var arrivedAt = 0
    /// Whether the host may have more log lines ready, because it hasn't yet reported that it has sent everything written so far.
    var isBehind = true
    var isWritten = false
    var hasMissed = false
    /// Whether the host's failure was reported, and it hasn't responded since.
    var hasFailed = false
    /// Maps the number that the host gave each log directory to that directory's number in the merged output of all hosts.
    var origins: [Int] = []
    /// The time of the newest line, and the number of lines with that time.
    private var newest: (time: [UInt8], count: Int)?
    /// The number of lines to skip because they are sent again after resuming.
    private var repeated = 0

    init(_ host: String?) { self.host = host }

    var lines: ArraySlice<(line: OutputLine, origin: Int)> { queue }

    func add(_ line: OutputLine, from number: Int) {
        guard origins.indices.contains(number) else { return }
        if queue.isEmpty { (queue, arrivedAt) = ([], MonotonicTime.millisecondsExcludingSuspend()) }
        queue.append((line, origins[number]))
    }

    func popFirstLine() -> (line: OutputLine, origin: Int)? { queue.popFirst() }

    /// Queues the lines in the payload of a `LogFrameType.entries` message.
    func add(entries bytes: ArraySlice<UInt8>) {
        isBehind = true
        for entry in bytes.split(separator: UInt8(ascii: "\n")) {
            let digits = entry.prefix(8).prefix { $0 != UInt8(ascii: " ") }
            guard let number = Int(String(decoding: digits, as: UTF8.self)),
                let line = OutputLine(entry.dropFirst(digits.count + 1))
            else { continue }
            if let time = newest?.time, time.elementsEqual(line.time) {
                if repeated > 0 {
                    repeated -= 1
                    continue
                }
                newest?.count += 1
            } else if newest?.time.lexicographicallyPrecedes(line.time) != false {
                newest = (Array(line.time), 1)
                repeated = 0
            }
            add(line, from: number)
        }
    }

    /// Handles the payload of a `LogFrameType.pause` message.
    func handlePauseMessage(_ state: JSON) {
        isBehind = false
        hasFailed = false
        isWritten = state["written"].bool == true
        hasMissed = hasMissed || state["missed"].bool == true
        if newest == nil { newest = state["time"].text.map { (Array($0.utf8), 0) } }
    }

    /// Returns `selection`, adjusted so that a new request to the host continues after the last log line received.
    func prepareToResume(_ selection: LogSelection) -> LogSelection {
        origins = []
        guard let newest else { return selection }
        var rest = selection
        (rest.last, rest.since, repeated) = (nil, String(decoding: newest.time, as: UTF8.self), newest.count)
        return rest
    }
}
