// Reports the effect of a traffic split: which versions of the workload have received flows since the split was set, according to
// this host's flow records.
//
// Both the caller and the callee record a flow, but either may be on another host. The report therefore counts the callers' and
// the callees' records separately, and shows the larger count.

import HostClient
import HostSupport
import Identity
import Inspection
import Primitives
import SidecarProtocol
import Workloads

struct TrafficSplitReport {
    private let name: WorkloadName
    private let split: TrafficSplit?
    /// The versions of the workload that are running on this host, or that callers on this host know of.
    private var running: Set<String> = []
    private var isHTTP: Bool = false
    private var leftOut: [String: String] = [:]
    private var opened: [String: (atCaller: Int, atCallee: Int)] = [:]

    init(_ name: WorkloadName, _ paths: MeshPaths) throws {
        self.name = name
        split = try StoredPolicyReader.currentPolicy(paths)?.document.splits.first { $0.workload == name }
        for instance in try Instance.allRunning(in: paths) {
            if instance.workload == name.description, let version = instance.report["version"].text {
                running.insert(version)
                isHTTP = isHTTP || !(instance.report["http"].list + instance.report["grpc"].list).isEmpty
            }
            for call in instance.report["calls"].list where call["target"].text == name.description {
                for one in call["instances"].list {
                    guard let version = one["version"].text else { continue }
                    running.insert(version)
                    leftOut[version] = one["left_out"].text ?? leftOut[version]
                }
            }
        }
        // Timestamps are compared as strings. Drop the final `Z` from the split's start time, so that flows opened within that
        // same second are counted.
        if let split {
            countOpenedFlows(
                since: String(WallTime.rfc3339(seconds: Int(split.since.seconds)).dropLast()), paths)
        }
    }

    private mutating func countOpenedFlows(since: String, _ paths: MeshPaths) {
        var counts = opened
        _ = FlowRecordFile.all(in: paths).forEachLineReturningUnreadablePaths { _, bytes in
            guard let line = FlowRecordLine(bytes), line.hasBytes(in: line.event, equalTo: "open"),
                line.text(line.time) >= since, line.destinationPool.isEmpty,
                ConnectionEdge.displayName(ofIdentity: line.text(line.destination)) == name.description,
                let start = line.bytes.index(of: #""version":""#, from: line.destination.upperBound)
            else { return }
            let first = start + 11
            let end = line.bytes[first...].firstIndex(of: UInt8(ascii: "\"")) ?? first
            let version = line.text(first..<end)
            if line.hasBytes(in: line.direction, equalTo: "outbound") {
                counts[version, default: (0, 0)].atCaller += 1
            } else {
                counts[version, default: (0, 0)].atCallee += 1
            }
        }
        opened = counts
    }

    /// Returns a warning for each version that has a share but isn't running, and for each running version that has no share.
    func versionMismatchWarnings(for shares: [TrafficSplit.VersionWeight]) -> String {
        let place = ParsedTrafficSplit(TrafficSplit(name, shares, since: WallTime(seconds: 0)))
        let taken = Set(running.compactMap { place.shareIndex(of: VersionPrefix(stated: $0)) })
        let versions = running.sorted().joined(separator: ", ")
        let missing = shares.indices.filter { !taken.contains($0) && shares[$0].weight > 0 }.map {
            "mesh: no instance of \(name) with version \(shares[$0].version) is known here, so its share "
                + "goes to the other versions; "
                + (versions.isEmpty ? "no version is running" : "running versions: \(versions)")
        }
        let idle = running.sorted().filter { place.shareIndex(of: VersionPrefix(stated: $0)) == nil }.map {
            "mesh: version \($0) of \(name) is running, but gets no flows"
        }
        return (missing + idle).map { Table.sanitized($0) + "\n" }.joined()
    }

    func makeOutput(json isJSON: Bool) throws -> CommandOutput {
        guard let split else {
            throw CommandError(
                "\(name) has no traffic split: any instance can receive any flow",
                fix: "create one with mesh policy split \(name.name) 1.4=95 2.0=5")
        }
        let place = ParsedTrafficSplit(split)
        func seen(_ index: Int) -> Int {
            let own = opened.filter { place.shareIndex(of: VersionPrefix(stated: $0.key)) == index }.values
            return max(own.reduce(0) { $0 + $1.atCaller }, own.reduce(0) { $0 + $1.atCallee })
        }
        let counts = split.shares.indices.map(seen)
        let all = counts.reduce(0, +)
        let whole = split.shares.reduce(0) { $0 + Int($1.weight) }
        if isJSON {
            let list = split.shares.indices.map { index in
                JSON.object([
                    "version": .text(split.shares[index].version),
                    "weight": .number(Int(split.shares[index].weight)), "flows": .number(counts[index]),
                ])
            }
            return CommandOutput(
                text: "\(JSON.object(["workload": .text(name.description), "shares": .list(list)]))\n")
        }
        var table = Table(["VERSION", ">SHARE", ">SEEN", ">FLOWS", "LEFT OUT"])
        for index in split.shares.indices {
            let why = leftOut.first { place.shareIndex(of: VersionPrefix(stated: $0.key)) == index }?.value
            table.addRow([
                split.shares[index].version,
                TrafficShareSyntax.percentageText(part: Int(split.shares[index].weight), total: whole),
                TrafficShareSyntax.percentageText(part: counts[index], total: all), "\(counts[index])",
                why.map { "an instance \($0)" } ?? "",
            ])
        }
        let note: String =
            isHTTP
            ? "SEEN counts connections, but HTTP ports are split by request; see mesh status CALLER\n" : ""
        return CommandOutput(text: table.text + note, warning: versionMismatchWarnings(for: split.shares))
    }
}
