// A list of refused connections, with repeated refusals merged.

import HostClient
import HostSupport
import Identity
import Workloads

package struct RefusedConnectionList {
    private struct Key: Hashable {
        var workload: String
        var direction: String
        var source: String
        var tried: String
        var rule: String
    }

    /// How often an instance saw a refusal, according to its records and according to its sidecar's counter.
    private struct OccurrenceCounts {
        var records = 0
        var counted = 0
    }

    private var found: [Key: RefusedConnectionReport] = [:]
    private var tallies: [Key: [String: OccurrenceCounts]] = [:]

    package init() {}

    package mutating func addIfRefused(_ flow: FlowRecordJSON, from file: FlowRecordFile) {
        guard ["denied", "refused", "repeated"].contains(flow.event) else { return }
        var refusal = RefusedConnectionReport(
            workload: file.workload, record: flow, time: flow.json["time"].text ?? "")
        let key = Key(
            workload: file.workload, direction: flow.json["direction"].text ?? "",
            source: flow.json["src"].peerIdentityText ?? "", tried: refusal.attemptedDestination,
            rule: refusal.rule)
        refusal.isForeseen =
            found[key]?.isForeseen != false && flow.event == "denied" && flow.json["tried"] == .null
            && flow.json["flow_id"] == .null && refusal.workloadName(ofFlowEnd: "src") != nil
            && refusal.workloadName(ofFlowEnd: "dst") != nil
        if refusal.time >= found[key]?.time ?? "" { found[key] = refusal }
        found[key]?.isForeseen = refusal.isForeseen
        var tally = tallies[key]?[file.instance] ?? OccurrenceCounts()
        tally.records += flow.event == "repeated" ? 0 : 1
        tally.counted = max(tally.counted, flow.json["count"].integer ?? 0)
        tallies[key, default: [:]][file.instance] = tally
    }

    /// Adds the refused calls to `workload` from the last `bytes` bytes of another workload's records file. For a workload of
    /// another pool, also adds the calls from it, because its own records aren't in this pool.
    mutating func addRefusedCalls(involving workload: String, from file: FlowRecordFile, bytes: Int) {
        let name = MeshDNSNames.replacingUnderscores(workload)
        for flow in file.readLastFlows(bytes: bytes) {
            let called: WorkloadName? = flow.json["dst"].peerName?.local
            guard [called?.name, called?.description, flow.foreignPeer?.description].contains(name) else {
                continue
            }
            addIfRefused(flow, from: file)
        }
    }

    /// Updates the counts and times of known refusals from the live counters of a running instance's sidecar.
    package mutating func updateCountsFromSidecar(of instance: Instance) {
        for entry in instance.report["refusals"].list {
            for key in found.keys
            where key.workload == instance.workload && key.tried == entry["tried"].text
                && key.rule == entry["rule"].text && tallies[key]?[instance.id] != nil
            {
                tallies[key]?[instance.id]?.counted = entry["count"].integer ?? 0
                let last = max(found[key]?.time ?? "", entry["last"].text ?? "")
                found[key]?.time = last
            }
        }
    }

    /// All refusals with their total counts, newest first.
    package var all: [RefusedConnectionReport] {
        found.map { key, refusal in
            var refusal = refusal
            refusal.count = (tallies[key] ?? [:]).values.reduce(0) { $0 + max($1.records, $1.counted) }
            return refusal
        }.sorted { ($0.time, $0.attemptedDestination) > ($1.time, $1.attemptedDestination) }
    }

    /// Returns `refusals` newest first. If both ends recorded the same refusal, only the caller's record is retained.
    package static func deduplicated(_ refusals: [RefusedConnectionReport]) -> [RefusedConnectionReport] {
        let callers = Set(refusals.lazy.filter(\.isOutbound).map(\.deduplicationKey))
        return refusals.filter { $0.isOutbound || !callers.contains($0.deduplicationKey) }.sorted {
            ($0.time, $0.attemptedDestination) > ($1.time, $1.attemptedDestination)
        }
    }
}
