// Merges both sidecars' records of a flow into a timeline, and finds where they disagree. Performs no I/O.

import HostSupport
import Identity

package struct FlowTrace {
    /// The reporting sidecar.
    enum Side: String, CaseIterable {
        case caller
        case callee
    }

    struct TimelineEntry {
        let side: Side
        /// The workload whose sidecar reported the record, as `namespace/name`.
        let workload: String
        let instance: String
        let record: JSON
        /// Whether the record was queried from a running sidecar's admin socket instead of read from a file.
        let isLive: Bool
        let time: String

        init(side: Side, workload: String, instance: String, record: JSON, isLive: Bool) {
            self.side = side
            self.workload = workload
            self.instance = instance
            self.record = record
            self.isLive = isLive
            time = record["time"].text ?? ""
        }

        var event: String { isLive ? "live" : record["event"].text ?? "?" }
        var bytesSent: Int? { record["bytes_sent"].integer }
        var bytesReceived: Int? { record["bytes_recv"].integer }
        var isFinalRecord: Bool { event == "close" || event == "refused" }
    }

    /// A value of the flow that the caller's and the callee's sidecars report differently.
    struct CallerCalleeMismatch: Equatable {
        let what: String
        let caller: String
        let callee: String
    }

    package let id: String
    private(set) var entries: [TimelineEntry] = []
    /// The number of per-minute records dropped because of `entriesMaximum`.
    private(set) var omitted = 0

    /// The number of entries in a timeline at which further per-minute records are dropped. This is enough for the records that
    /// both sidecars write at a flow's start, at its end, and once a minute for a day.
    static let entriesMaximum = 4_096

    init(id: String) { self.id = id }

    /// Adds a record of this flow. Returns false if the record doesn't state whether the caller or the callee reported it.
    @discardableResult
    mutating func addFlowRecord(_ record: JSON, workload: String, instance: String, isLive: Bool = false)
        -> Bool
    {
        guard let side = FlowTrace.side(of: record) else { return false }
        if record["event"].text == "minute", !isLive, entries.count >= FlowTrace.entriesMaximum {
            omitted += 1
            return true
        }
        let entry = TimelineEntry(
            side: side, workload: workload, instance: instance, record: record, isLive: isLive)
        entries.insert(entry, at: entryInsertionIndex(forTime: entry.time))
        return true
    }

    /// Searches backwards for the insertion point, since records mostly arrive in time order.
    private func entryInsertionIndex(forTime time: String) -> Int {
        var position = entries.count
        while position > 0, time < entries[position - 1].time { position -= 1 }
        return position
    }

    private static func side(of record: JSON) -> Side? {
        switch record["direction"].text {
        case "outbound": .caller
        case "inbound": .callee
        default: nil
        }
    }

    /// Returns a side's closing record if the flow has ended, else its live state, else its last record.
    func latestEntry(_ side: Side) -> TimelineEntry? {
        let own = entries.filter { $0.side == side }
        return own.last(where: \.isFinalRecord) ?? own.last(where: \.isLive) ?? own.last
    }

    /// The sides for which no record was found.
    var sidesWithoutRecords: [Side] { Side.allCases.filter { latestEntry($0) == nil } }

    /// The pool at the far end of a flow between two pools, as the first record names it.
    var otherPool: PoolName? { entries.first.flatMap { FlowRecordJSON(json: $0.record).foreignPeer?.pool } }

    // MARK: Differences between the two sides

    var differences: [CallerCalleeMismatch] {
        guard let caller = latestEntry(.caller), let callee = latestEntry(.callee) else { return [] }
        var found: [CallerCalleeMismatch] = []
        func addMismatchIfDifferent(_ what: String, _ caller: String?, _ callee: String?) {
            guard let caller, let callee, !caller.isEmpty, !callee.isEmpty, caller != callee else { return }
            found.append(CallerCalleeMismatch(what: what, caller: caller, callee: callee))
        }
        for (name, key) in [("source", "src"), ("destination", "dst")] {
            addMismatchIfDifferent(
                "\(name) identity", caller.record[key]["identity"].text, callee.record[key]["identity"].text)
            addMismatchIfDifferent(
                "\(name) version", caller.record[key]["version"].text, callee.record[key]["version"].text)
        }
        addMismatchIfDifferent("protocol", caller.record["protocol"].text, callee.record["protocol"].text)
        addMismatchIfDifferent(
            "port", caller.record["port"].integer.map(String.init),
            callee.record["port"].integer.map(String.init))
        addMismatchIfDifferent("verdict", caller.record["verdict"].text, callee.record["verdict"].text)
        // Each pool has its own policy.
        if otherPool == nil {
            addMismatchIfDifferent(
                "policy head", FlowTrace.policyEpochAndHashText(of: caller.record),
                FlowTrace.policyEpochAndHashText(of: callee.record))
        }
        addMismatchIfDifferent(
            "state", FlowTrace.flowStateText(of: caller), FlowTrace.flowStateText(of: callee))
        // Compare byte counts only after both sides have closed, because an open flow may have bytes in transit.
        guard caller.isFinalRecord, callee.isFinalRecord else { return found }
        addMismatchIfDifferent("reason", caller.record["reason"].text, callee.record["reason"].text)
        if caller.bytesSent != callee.bytesReceived {
            addMismatchIfDifferent(
                "bytes to the callee", FlowTrace.sentBytesText(caller.bytesSent),
                FlowTrace.receivedBytesText(callee.bytesReceived))
        }
        if caller.bytesReceived != callee.bytesSent {
            addMismatchIfDifferent(
                "bytes to the caller", FlowTrace.receivedBytesText(caller.bytesReceived),
                FlowTrace.sentBytesText(callee.bytesSent))
        }
        return found
    }

    private static func sentBytesText(_ count: Int?) -> String? { count.map { "sent \($0)" } }
    private static func receivedBytesText(_ count: Int?) -> String? { count.map { "received \($0)" } }
    private static func flowStateText(of entry: TimelineEntry) -> String {
        entry.isFinalRecord ? "ended" : "open"
    }

    private static func policyEpochAndHashText(of record: JSON) -> String? {
        let head = record["policy"]["head"]
        guard let epoch = head["epoch"].integer, let hash = head["hash"].text else { return nil }
        return "\(epoch)/\(hash.prefix(8))"
    }
}

/// A search for the flows whose ids begin with a prefix. Ideally, exactly one flow matches.
package struct FlowSearch {
    let prefix: String
    package private(set) var traces: [String: FlowTrace] = [:]
    /// Whether more than `flowsMaximum` flows matched, so that some are omitted.
    package private(set) var isCrowded = false

    static let flowsMaximum = 32

    package init(prefix: String) { self.prefix = prefix.lowercased() }

    package mutating func addRecordIfFlowIDMatches(
        _ record: JSON, workload: String, instance: String, isLive: Bool = false
    ) {
        guard let id = record["flow_id"].text, id.hasPrefix(prefix) else { return }
        guard traces[id] != nil || traces.count < FlowSearch.flowsMaximum else {
            isCrowded = true
            return
        }
        traces[id, default: FlowTrace(id: id)].addFlowRecord(
            record, workload: workload, instance: instance, isLive: isLive)
    }
}
