// `GET /containers/ID/logs`: the output of `mesh logs --json`, in the frames of docker's two streams.

import CLinuxShims
import Glibc
import HostSupport
import SystemIO
import Workloads

struct DockerLogs {
    private let container: DockerContainer
    /// Whether its host has further instances of the service.
    private let hasSiblings: Bool
    private let streams: [String]
    private let hasTimes: Bool
    private let follows: Bool
    private let tail: Int?
    /// In milliseconds since 1970.
    private let since: Int?
    private let until: Int?

    init(_ request: HTTPRequest, of container: DockerContainer, among all: [DockerContainer])
        throws(Complaint)
    {
        self.container = container
        hasSiblings = container.siblings(among: all).count > 1
        streams = ["stdout", "stderr"].filter(request.flag)
        guard !streams.isEmpty else {
            throw Complaint("no stream is chosen", fix: "add stdout=1 or stderr=1")
        }
        (since, until) = (try request.time("since"), try request.time("until"))
        hasTimes = request.flag("timestamps")
        follows = request.flag("follow") && until == nil
        tail = request.query["tail"].flatMap { Int($0) }.flatMap { $0 >= 0 ? $0 : nil }
    }

    private var arguments: [String] {
        let number = hasSiblings ? ".\(UInt64(container.slot.number) + 1)" : ""
        var words = ["logs", "\(container.slot.workload)\(number)", "--json"]
        // One that is stopped may have run anywhere.
        words += container.host.map { ["--host", $0] } ?? (container.state == .exited ? [] : ["--local"])
        if follows { words.append("--follow") }
        if let tail { words += ["--tail", "\(tail)"] }
        if let since { words += ["--since", WallClock.rfc3339(since / 1_000)] }
        if streams.count == 1 { words += ["--only", streams[0]] }
        return words
    }

    func send(to stream: HTTPStream) {
        var ends: [Int32] = [-1, -1]
        guard let program = ProgramSearch.own("mesh"), mesh_pipe(&ends) == 0 else { return }
        _ = fcntl(ends[1], F_SETFL, 0)
        // Its complaints may name other projects.
        let start = ProgramStart(
            [program] + arguments, descriptors: [.null(0), .copy(ends[1], to: 1), .null(2)])
        guard let child = start.run() else { return }
        close(ends[1])
        let count = relay(ends[0], to: stream)
        if count == nil { kill(child, SIGTERM) }
        close(ends[0])
        if ProgramStart.wait(for: child) != 0, count == 0, let host = container.host {
            let why =
                "the log of \(container.name) is on \(host), which doesn't answer or doesn't let this host read it"
            _ = stream.send(DockerLogs.frame(3, Array(why.utf8)))
        }
        stream.end()
    }

    /// - Returns: how many bytes were sent; nil where the client has gone.
    private func relay(_ source: Int32, to stream: HTTPStream) -> Int? {
        var (pending, sent) = ([UInt8](), 0)
        var buffer = [UInt8](repeating: 0, count: 64 << 10)
        while stream.wait(for: source) {
            let count = read(source, &buffer, buffer.count)
            if count < 0, errno == EINTR || errno == EAGAIN { continue }
            guard count > 0 else { return sent }
            guard let end = buffer[..<count].lastIndex(of: UInt8(ascii: "\n")) else {
                pending += buffer[..<count]
                continue
            }
            let lines = (pending + buffer[..<end]).split(separator: UInt8(ascii: "\n"))
            pending = Array(buffer[(end + 1)..<count])
            let frames = lines.flatMap { JSON(parsing: Array($0)).map(frame) ?? [] }
            guard stream.send(frames) else { return nil }
            sent += frames.count
        }
        return nil
    }

    /// Empty for an entry that isn't asked for.
    func frame(_ entry: JSON) -> [UInt8] {
        guard let stream = entry["stream"].text, streams.contains(stream), let time = entry["time"].text,
            let moment = WallClock.milliseconds(rfc3339: time), moment >= since ?? 0, moment <= until ?? .max,
            [nil, "\(container.slot.workload)"].contains(entry["workload"].text)
        else { return [] }
        let text =
            (hasTimes ? time.dropLast() + "000000Z " : "") + (entry["text"].text ?? "")
            + (entry["whole"].bool == false ? "" : "\n")
        return DockerLogs.frame(stream == "stdout" ? 1 : 2, Array(text.utf8))
    }

    /// - Parameter kind: 1 and 2 for the program's streams, 3 for an error of the engine.
    private static func frame(_ kind: UInt8, _ bytes: [UInt8]) -> [UInt8] {
        [kind, 0, 0, 0] + withUnsafeBytes(of: UInt32(bytes.count).bigEndian, Array.init) + bytes
    }
}

extension HTTPRequest {
    /// As docker reads a truth value.
    func flag(_ name: String) -> Bool {
        !["", "0", "no", "false", "none"].contains(query[name]?.lowercased() ?? "")
    }

    /// Milliseconds since 1970 of `1767225600.5` or an RFC 3339 time in UTC; nil where none is given.
    func time(_ name: String) throws(Complaint) -> Int? {
        guard let text = query[name], !text.isEmpty else { return nil }
        guard let seconds = Double(text) ?? WallClock.seconds(rfc3339: text).map(Double.init),
            abs(seconds) < 1e11
        else { throw Complaint("\(name)=\(text) is no time", fix: "give seconds since 1970") }
        return seconds > 0 ? Int((seconds * 1_000).rounded(.up)) : nil
    }
}
