// A request to the Docker API, with its parameters parsed. Does no I/O.

import HostSupport
import Primitives

struct DockerRequest: SandboxParsableRequest, Equatable {
    let method: String
    /// The path's segments, without the API version prefix.
    private(set) var path: [String]
    /// The names of the known boolean parameters that are true.
    private(set) var flags: [String]
    let limit: Int?
    let tail: Int?
    /// The requested time range, in milliseconds since 1970.
    private(set) var since: Int?
    private(set) var until: Int?
    private(set) var filters = DockerFilters(values: [:])
    /// The error message for an invalid parameter, if any.
    private(set) var problem: String?

    /// The latest accepted time, in milliseconds since 1970. Later times could overflow.
    fileprivate static let timeMaximum: Int = 100_000_000_000_000

    init?(parsing head: [UInt8]) {
        guard let request = HTTPRequest(parsing: head) else { return nil }
        method = request.method
        path = request.path
        if let first = path.first, first.hasPrefix("v"), Double(first.dropFirst()) != nil {
            path.removeFirst()
        }
        flags = ["all", "stdout", "stderr", "timestamps", "follow", "stream", "one-shot"].filter(
            request.booleanParameter)
        if request.query["stream"] == nil { flags.append("stream") }
        limit = request.query["limit"].flatMap { Int($0) }.flatMap { $0 > 0 ? $0 : nil }
        tail = request.query["tail"].flatMap { Int($0) }.flatMap { $0 >= 0 ? $0 : nil }
        do throws(CommandError) {
            if path == ["containers", "json"] {
                filters = try DockerFilters(request.query["filters"], known: DockerFilters.ofContainers)
            } else if path == ["events"] {
                filters = try DockerFilters(request.query["filters"], known: DockerFilters.ofEvents)
                until = try request.timeParameter("until")
            } else if path.first == "containers", path.last == "logs" {
                since = try request.timeParameter("since")
                until = try request.timeParameter("until")
            }
        } catch { problem = error.description }
    }

    var item: CBOR {
        func encodeOptionalInt(_ value: Int?) -> CBOR { value.map { .unsigned(UInt64($0)) } ?? .null }
        return .array([
            .text(method), .texts(path), .texts(flags), encodeOptionalInt(limit), encodeOptionalInt(tail),
            encodeOptionalInt(since),
            encodeOptionalInt(until),
            .textKeyedMap(filters.values, as: CBOR.texts), problem.map(CBOR.text) ?? .null,
        ])
    }

    init(item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, count: 9)
        func decodeOptionalInt(_ key: UInt64, atMost maximum: Int = .max) throws(CBORError) -> Int? {
            fields[key] == .null ? nil : Int(try fields.unsigned(key, in: 0...UInt64(maximum)))
        }
        method = try fields.text(0)
        path = try fields.texts(1)
        flags = try fields.texts(2)
        limit = try decodeOptionalInt(3)
        tail = try decodeOptionalInt(4)
        since = try decodeOptionalInt(5, atMost: DockerRequest.timeMaximum)
        until = try decodeOptionalInt(6, atMost: DockerRequest.timeMaximum)
        filters = DockerFilters(values: try fields.textKeyedMap(7) { $0.asArray?.compactMap(\.asText) })
        problem = fields[8]?.asText
    }
}

extension HTTPRequest {
    /// Parses a boolean query parameter as Docker does.
    fileprivate func booleanParameter(_ name: String) -> Bool {
        !["", "0", "no", "false", "none"].contains(query[name]?.lowercased() ?? "")
    }

    /// Parses a time parameter (`1767225600.5`, or RFC 3339 in UTC) into milliseconds since 1970. Returns nil if the parameter is
    /// absent, zero or negative.
    fileprivate func timeParameter(_ name: String) throws(CommandError) -> Int? {
        guard let text = query[name], !text.isEmpty else { return nil }
        guard let seconds = Double(text) ?? WallTime.seconds(rfc3339: text).map(Double.init),
            abs(seconds) < Double(DockerRequest.timeMaximum / 1_000)
        else {
            throw CommandError("\(name)=\(text) is not a valid time", fix: "use a Unix timestamp in seconds")
        }
        return seconds > 0 ? Int((seconds * 1_000).rounded(.up)) : nil
    }
}
