// The table of connections: flows aggregated by caller, callee and port. Does no I/O, and is bounded in size.
//
// A flow is reported once by each end, and either end's files may be deleted or unreachable. So each end is counted separately,
// and an edge shows the larger of the two counts.

import HostClient
import HostSupport
import Identity

package struct ConnectionEdge {
    /// The ends' SPIFFE IDs. An end in another pool has its three-part name instead.
    package let source: String
    package let destination: String
    /// Whether the destination is an address outside the mesh.
    package let isOutside: Bool
    package let port: Int
    package let flowProtocol: String
    fileprivate(set) var atCaller = FlowCounts()
    fileprivate(set) var atCallee = FlowCounts()
    /// The time of the newest record.
    package fileprivate(set) var last = ""

    /// The counts that one end of the flows, the caller or the callee, reports.
    struct FlowCounts {
        fileprivate(set) var opened = 0
        fileprivate(set) var closed = 0
        fileprivate(set) var live = 0
        fileprivate(set) var refused = 0
        fileprivate(set) var denied = 0
        fileprivate(set) var toCallee = 0
        fileprivate(set) var toCaller = 0

        /// The number of flows. The log records of some flows' openings may have been deleted, so this is the larger of `opened`
        /// and `closed + live`.
        var flows: Int { max(opened, closed &+ live) }
        var isEmpty: Bool { flows == 0 && refused == 0 && denied == 0 }
    }

    private func maximumOfCallerAndCallee(_ value: (FlowCounts) -> Int) -> Int {
        max(value(atCaller), value(atCallee))
    }

    package var flows: Int { maximumOfCallerAndCallee(\.flows) }
    package var open: Int { maximumOfCallerAndCallee(\.live) }
    /// The number of flows that were allowed but couldn't be opened.
    package var refused: Int { maximumOfCallerAndCallee(\.refused) }
    /// The number of `denied` records, for example of connections or HTTP requests that a rule denied. Repeated attempts may
    /// count only once.
    package var denied: Int { maximumOfCallerAndCallee(\.denied) }
    package var bytesToCallee: Int { maximumOfCallerAndCallee(\.toCallee) }
    package var bytesToCaller: Int { maximumOfCallerAndCallee(\.toCaller) }

    package var seenBy: [String] {
        (atCaller.isEmpty ? [] : ["caller"]) + (atCallee.isEmpty ? [] : ["callee"])
    }

    /// The port and protocol, such as `80/tcp`, or `name` for a name that was only looked up and so has no port.
    package var service: String { port == 0 ? "name" : "\(port)/\(flowProtocol)" }
}

package struct ConnectionEdgeTable {
    private var positions: [EdgeKey: Int] = [:]
    private var edges: [ConnectionEdge] = []
    /// The current line's key, retained to reuse its storage.
    private var key = EdgeKey()
    /// The number of records that were dropped because the table was full.
    package private(set) var omitted = 0
    /// The number of lines that are neither valid records nor metadata.
    package private(set) var unreadable = 0

    package init() {}

    package static let edgesMaximum = 10_000

    /// The concatenated caller, callee, port and protocol. The bytes are hashed in one call, because an array would be hashed
    /// byte by byte.
    private struct EdgeKey: Hashable {
        var bytes: [UInt8] = []

        func hash(into hasher: inout Hasher) {
            bytes.withUnsafeBytes { hasher.combine(bytes: $0) }
        }
    }

    /// The edges, sorted by caller, callee and port.
    package var sorted: [ConnectionEdge] {
        edges.sorted {
            ($0.source, $0.destination, $0.port, $0.flowProtocol)
                < ($1.source, $1.destination, $1.port, $1.flowProtocol)
        }
    }

    /// Adds one record line to the table.
    ///
    /// - Parameter isLive: whether the line comes from an admin socket, and describes an open flow with its bytes so far.
    mutating func addRecordLine(_ bytes: UnsafeRawBufferPointer, isLive: Bool = false) {
        guard let line = FlowRecordLine(bytes) else {
            if FlowRecordLine.isMetadataLine(bytes) { return }
            unreadable += 1
            return
        }
        guard let position = indexOfEdgeAddingIfNeeded(for: line) else { return }
        let isCaller = line.hasBytes(in: line.direction, equalTo: "outbound")
        let sent = line.parseNumber(line.sent)
        let received = line.parseNumber(line.received)
        func updateCounts(_ tally: inout ConnectionEdge.FlowCounts) {
            func addTransferredByteCounts() {
                tally.toCallee = ConnectionEdgeTable.saturatingSum(tally.toCallee, isCaller ? sent : received)
                tally.toCaller = ConnectionEdgeTable.saturatingSum(tally.toCaller, isCaller ? received : sent)
            }
            if isLive {
                tally.live += 1
                addTransferredByteCounts()
            } else if line.hasBytes(in: line.event, equalTo: "open") {
                tally.opened += 1
            } else if line.hasBytes(in: line.event, equalTo: "close") {
                tally.closed += 1
                addTransferredByteCounts()
            } else if line.hasBytes(in: line.event, equalTo: "denied") {
                tally.denied += 1
            } else if line.hasBytes(in: line.event, equalTo: "refused") {
                tally.refused += 1
            }
        }
        if isCaller {
            updateCounts(&edges[position].atCaller)
        } else {
            updateCounts(&edges[position].atCallee)
        }
        let time = line.text(line.time)
        if time > edges[position].last { edges[position].last = time }
    }

    /// Returns the index of the table entry for this log line's caller, callee, port and protocol, adding the entry if needed. If
    /// the table is full, counts the line as omitted and returns nil.
    private mutating func indexOfEdgeAddingIfNeeded(for line: FlowRecordLine) -> Int? {
        let isOutside = line.destination.isEmpty
        let destination = isOutside ? ConnectionEdgeTable.destinationHostRange(line) : line.destination
        key.bytes.removeAll(keepingCapacity: true)
        line.appendNullTerminatedBytes(in: line.source, to: &key.bytes)
        line.appendNullTerminatedBytes(in: destination, to: &key.bytes)
        line.appendNullTerminatedBytes(in: line.sourcePool, to: &key.bytes)
        line.appendNullTerminatedBytes(in: line.destinationPool, to: &key.bytes)
        line.appendNullTerminatedBytes(in: line.port, to: &key.bytes)
        line.appendNullTerminatedBytes(in: line.flowProtocol, to: &key.bytes)
        if let position = positions[key] { return position }
        guard edges.count < ConnectionEdgeTable.edgesMaximum else {
            omitted += 1
            return nil
        }
        edges.append(
            ConnectionEdge(
                source: line.identityText(line.source, pool: line.sourcePool),
                destination: line.identityText(destination, pool: line.destinationPool), isOutside: isOutside,
                port: line.parseNumber(line.port), flowProtocol: line.text(line.flowProtocol)))
        positions[key] = edges.count - 1
        return edges.count - 1
    }

    /// Returns the byte range of the destination address without its port.
    private static func destinationHostRange(_ line: FlowRecordLine) -> Range<Int> {
        let range = line.destinationAddress
        let colon = line.bytes[range].lastIndex(of: UInt8(ascii: ":")) ?? range.upperBound
        return range.lowerBound..<colon
    }

    /// Adds two counts, saturating at `Int.max`.
    fileprivate static func saturatingSum(_ left: Int, _ right: Int) -> Int {
        let (sum, over) = left.addingReportingOverflow(right)
        return over ? Int.max : sum
    }
}

// MARK: - Merging the tables of several hosts

extension ConnectionEdgeTable {
    var report: JSON {
        func countsJSON(_ tally: ConnectionEdge.FlowCounts) -> JSON {
            .list(ConnectionEdge.FlowCounts.counts.map { .number(tally[keyPath: $0]) })
        }
        let list = edges.map { edge in
            JSON.object([
                "from": .text(edge.source), "to": .text(edge.destination), "outside": .bool(edge.isOutside),
                "port": .number(edge.port), "protocol": .text(edge.flowProtocol), "last": .text(edge.last),
                "caller": countsJSON(edge.atCaller), "callee": countsJSON(edge.atCallee),
            ])
        }
        return .object(["edges": .list(list), "omitted": .number(omitted), "unreadable": .number(unreadable)])
    }

    /// Merges one host's report of its connections into this table. The table must be built from such reports only, not from log lines.
    package mutating func merge(report: JSON) {
        omitted = ConnectionEdgeTable.saturatingSum(omitted, report["omitted"].integer ?? 0)
        unreadable = ConnectionEdgeTable.saturatingSum(unreadable, report["unreadable"].integer ?? 0)
        for told in report["edges"].list {
            let key = EdgeKey(
                bytes: JSON.list([told["from"], told["to"], told["port"], told["protocol"]]).bytes)
            let position = positions[key] ?? edges.count
            if position == edges.count {
                positions[key] = position
                edges.append(
                    ConnectionEdge(
                        source: told["from"].text ?? "", destination: told["to"].text ?? "",
                        isOutside: told["outside"].bool == true, port: told["port"].integer ?? 0,
                        flowProtocol: told["protocol"].text ?? ""))
            }
            edges[position].last = max(edges[position].last, told["last"].text ?? "")
            edges[position].atCaller.addCounts(told["caller"].list)
            edges[position].atCallee.addCounts(told["callee"].list)
        }
    }
}

extension ConnectionEdge.FlowCounts {
    fileprivate static var counts: [WritableKeyPath<ConnectionEdge.FlowCounts, Int>] {
        [\.opened, \.closed, \.live, \.refused, \.denied, \.toCallee, \.toCaller]
    }

    fileprivate mutating func addCounts(_ numbers: [JSON]) {
        for (count, number) in zip(ConnectionEdge.FlowCounts.counts, numbers) {
            self[keyPath: count] = ConnectionEdgeTable.saturatingSum(
                self[keyPath: count], max(0, number.integer ?? 0))
        }
    }
}

extension ConnectionEdge {
    /// Returns an identity's display name, without the trust domain.
    package static func displayName(ofIdentity identity: String) -> String {
        guard !identity.isEmpty else { return "outside/clients" }
        return (try? SPIFFEIdentity(parsing: identity))?.workload?.description ?? identity
    }

    var label: String {
        var parts = [service]
        if flows > 0 { parts.append("\(flows) \(flows == 1 ? "flow" : "flows")") }
        if bytesToCallee > 0 || bytesToCaller > 0 {
            parts.append("\(HumanReadable.bytes(bytesToCallee)) → ← \(HumanReadable.bytes(bytesToCaller))")
        }
        if denied > 0 { parts.append("\(denied) denied") }
        if refused > 0 { parts.append("\(refused) refused") }
        return parts.joined(separator: ", ")
    }

    /// Whether the edge has denied attempts, and no flows.
    var isOnlyDenied: Bool { flows == 0 && denied > 0 }
}
