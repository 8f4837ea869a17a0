// Buffers history and alert messages between the placer (scheduler) and the runner. The messages travel between hosts through
// their shared store.

import Placement
import Primitives

struct AlertAndHistoryBuffer {
    /// The report for this host's next heartbeat.
    var own: HostAlertReport?
    /// The report from the last heartbeat of each host. Hosts of earlier releases have none.
    private(set) var heard: [String: HostAlertReport] = [:]
    /// The hosts from which at least one heartbeat was received.
    private(set) var beating: Set<String> = []
    /// Whether the runner has (re)connected to the shared store and is reading it again.
    var hasEntered = false
    private var inbox: [(key: String, value: [UInt8])] = []

    /// Encodes a manager's alert record as a message to publish. Alert records are published in addition to being stored, because
    /// a store on a full disk rejects writes.
    static func encodeManagerAlertMessage(_ record: [UInt8], of host: String) -> [UInt8] {
        CBOR.array([.text(SignedAlertSettingsRecord.keyPrefix + host), .bytes(record)]).encoded()
    }

    /// Queues an entry of the shared store. Returns false if the key belongs to neither history nor alerts.
    mutating func enqueueStoreEntryIfHistoryOrAlert(_ key: String, _ value: [UInt8]) -> Bool {
        guard
            key.hasPrefix(HistoryJournalPage.keyPrefix) || key.hasPrefix(SignedAlertSettingsRecord.keyPrefix)
        else {
            return false
        }
        inbox.append((key, value))
        return true
    }

    /// Records the report in a heartbeat of `host`.
    ///
    /// - Parameter report: the part of the heartbeat that holds the report.
    /// - Returns: whether the host is new or its report has changed. False for a new host beyond `Limits.historyHostsMaximum`.
    mutating func recordHeartbeatAlertReport(_ report: CBOR?, from host: String) -> Bool {
        guard beating.contains(host) || beating.count < Limits.historyHostsMaximum else { return false }
        let former: HostAlertReport? = heard[host]
        // Accept only the problems that the sender reports about itself, and drop any report that a host is lost.
        heard[host] = report.flatMap(HostAlertReport.init).map { report in
            HostAlertReport(
                revision: report.revision,
                troubles: report.troubles.filter { $0.host == host && $0.kind != .hostLost })
        }
        return beating.insert(host).inserted || heard[host] != former
    }

    var hasInbox: Bool { !inbox.isEmpty }

    mutating func takeQueuedStoreEntries() -> [(key: String, value: [UInt8])] {
        defer { inbox = [] }
        return inbox
    }
}
