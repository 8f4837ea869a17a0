// A query that one host sends another over their `AuthenticatedHostConnection`. The query is evaluated remotely, so that whole logs and records
// needn't be transferred.

import HostSupport

package struct HostToHostQuery: Equatable {
    package enum Kind: String {
        // Queries with a single response, handled by `InspectionQueryHandler`.
        case flows, endedFlows, refusals, edges, status, ends, processes
        // Queries whose responses may be streamed until the caller disconnects.
        case logs, watch, top
        // Requests that run a program and forward its standard streams.
        case exec, run
        // Asks for the host's firewall findings and port probes. `ClosedPortCheck` sends a single response.
        case ports
        // Asks about data that containers store outside any volume. `WritableLayerData` sends a single response.
        case ownFiles
        // Asks the host to discard the data of removed services, as a `ServiceDataDiscardRequest` describes.
        case discard
        // Asks about the host's one-off runs (`mesh run`). `OneOffRunRegistry` sends a single response.
        case runs
        // Asks the host to perform one step of an upgrade, as an `UpgradeStepRequest` describes.
        case upgrade
    }

    package let kind: Kind
    /// The workload's name, normally as the user typed it; nil for all workloads. For `runs`, this is a namespace.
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

extension HostToHostQuery {
    package init(_ bytes: [UInt8]) throws(CommandError) {
        guard bytes.count <= HostToHostQuery.bytesMaximum, let json = JSON(parsing: bytes),
            let kind = json["kind"].text.flatMap(Kind.init)
        else { throw HostMessage.unexpected }
        self.init(kind: kind, name: json["name"].text, details: json["details"])
    }

    /// The maximum size of an encoded query, which fits the longest command line in hexadecimal digits.
    private static let bytesMaximum = 8 << 20
}

extension JSON {
    package var bytes: [UInt8] { Array(description.utf8) }

    /// Adds the reporting host to this entry; unchanged if `host` is nil.
    package func taggedWithHost(_ host: String?) -> JSON {
        host.map { addingMembers(["host": .text($0)]) } ?? self
    }
}
