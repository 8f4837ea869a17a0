// Implements `GET /containers/ID/logs`: a container's log in Docker's multiplexed stream format.

import HostSupport
import Inspection
import Primitives
import Workloads

struct DockerLogs {
    private let container: DockerContainer
    /// Whether other instances of the same service exist on the host that has this container.
    private let hasSiblings: Bool
    private let streams: [String]
    private let hasTimes: Bool
    private let follows: Bool
    private let tail: Int?
    /// The requested time range, in milliseconds since 1970.
    private let since: Int?
    private let until: Int?

    init(_ request: DockerRequest, of container: DockerContainer, among all: [DockerContainer])
        throws(CommandError)
    {
        self.container = container
        hasSiblings = container.sameServiceContainers(in: all).count > 1
        streams = ["stdout", "stderr"].filter(request.flags.contains)
        guard !streams.isEmpty else {
            throw CommandError("no stream selected", fix: "add stdout=1 or stderr=1")
        }
        since = request.since
        until = request.until
        hasTimes = request.flags.contains("timestamps")
        follows = request.flags.contains("follow") && until == nil
        tail = request.tail
    }

    private struct ClientGone: Error {}

    private var report: LogsReport {
        let number = hasSiblings ? ".\(UInt64(container.slot.number) + 1)" : ""
        let selection = LogSelection(
            patterns: ["\(container.slot.workload)\(number)"], last: tail,
            since: since.map { String(WallTime.rfc3339(seconds: $0 / 1_000).dropLast()) },
            only: streams.count == 1 ? OutputLine.Stream(rawValue: streams[0]) : nil, follows: follows)
        // Search all hosts for a stopped container unless it is known to be on another host, because it may have run anywhere.
        let hosts = HostQueryScope(
            local: container.host == nil && container.state != .exited, host: container.host)
        return LogsReport(selection, hosts: hosts, as: .json)
    }

    func streamLog(to stream: ChunkedResponseWriter) {
        var hasSent: Bool = false
        // Notices and errors are dropped, because they may name other projects.
        let exitCode: Int32? = try? report.writeLogs(paths: .current()) { text, _ in
            let frames: [UInt8] = text.split(separator: UInt8(ascii: "\n")).flatMap {
                JSON(parsing: Array($0)).map(encodeLogEntry) ?? []
            }
            guard stream.sleepWhileConnected(milliseconds: 0), stream.send(frames) else { throw ClientGone() }
            hasSent = hasSent || !frames.isEmpty
        }
        if exitCode != 0, !hasSent, let host = container.host {
            let why =
                "the log of \(container.name) is on \(host), which is unreachable or denied access"
            _ = stream.send(DockerLogs.encodeFrame(3, Array(why.utf8)))
        }
        stream.end()
    }

    /// Encodes a log entry as a frame. Returns no bytes for an entry that the request doesn't select.
    func encodeLogEntry(_ entry: JSON) -> [UInt8] {
        guard let stream = entry["stream"].text, streams.contains(stream), let time = entry["time"].text,
            let moment = WallTime.milliseconds(rfc3339: time), moment >= since ?? 0, moment <= until ?? .max,
            [nil, "\(container.slot.workload)"].contains(entry["workload"].text)
        else { return [] }
        let text =
            (hasTimes ? time.dropLast() + "000000Z " : "") + (entry["text"].text ?? "")
            + (entry["whole"].bool == false ? "" : "\n")
        return DockerLogs.encodeFrame(stream == "stdout" ? 1 : 2, Array(text.utf8))
    }

    /// Encodes a frame of Docker's multiplexed stream.
    ///
    /// - Parameter kind: 1 for stdout, 2 for stderr, 3 for an error of the engine.
    private static func encodeFrame(_ kind: UInt8, _ bytes: [UInt8]) -> [UInt8] {
        [kind, 0, 0, 0] + withUnsafeBytes(of: UInt32(bytes.count).bigEndian, Array.init) + bytes
    }
}
