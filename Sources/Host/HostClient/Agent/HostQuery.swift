// A question that one host asks another over their link. The question travels, not the logs or records.

import HostSupport

package struct HostQuery: Equatable {
    package enum Kind: String {
        // Answered once, by `HostReports`.
        case flows, endedFlows, refusals, edges, status, ends, processes
        // Answered until the caller hangs up.
        case logs, watch, top
        // A program, with its streams.
        case exec, run
        // Answered once, by `ClosedPorts`.
        case ports
        // Answered once, by `OwnFiles`.
        case ownFiles
        // A `DataDiscard`.
        case discard
        // Answered once, by `RunRecords`.
        case runs
        // An `UpgradeRequest`.
        case upgrade
    }

    package let kind: Kind
    /// As a person types it; nil for all workloads.
    package var name: String?
    package var details = JSON.null

    package init(kind: Kind, name: String? = nil, details: JSON = JSON.null) {
        self.kind = kind
        self.name = name
        self.details = details
    }

    package var encoded: [UInt8] {
        JSON.object(["kind": .text(kind.rawValue), "name": name.map(JSON.text) ?? .null, "details": details])
            .bytes
    }
}

extension HostQuery {
    package init(_ bytes: [UInt8]) throws(CommandError) {
        guard bytes.count <= HostQuery.bytesMaximum, let json = JSON(parsing: bytes),
            let kind = json["kind"].text.flatMap(Kind.init)
        else { throw HostMessage.unexpected }
        self.init(kind: kind, name: json["name"].text, details: json["details"])
    }

    /// Room for the longest command line, in hexadecimal digits.
    private static let bytesMaximum = 8 << 20
}

extension JSON {
    package var bytes: [UInt8] { Array(description.utf8) }

    /// Adds the reporting host to this entry; unchanged for the local host.
    package func from(_ host: String?) -> JSON { host.map { adding(["host": .text($0)]) } ?? self }
}
