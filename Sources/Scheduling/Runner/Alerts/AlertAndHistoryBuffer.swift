// Buffers the history and alert messages that the scheduler receives and the runner handles. The messages travel between hosts
// through the store that all hosts share.

import Placement
import Primitives

struct AlertAndHistoryBuffer {
    /// This host's problems that may raise alerts, to be sent in its next heartbeat.
    var own: HostAlertReport?
    /// The problems that each host reported in its last heartbeat. Hosts that run earlier releases have no entry.
    private(set) var heard: [String: HostAlertReport] = [:]
    /// The hosts from which at least one heartbeat was received.
    private(set) var beating: Set<String> = []
    /// Whether the runner has just connected or reconnected to the store that all hosts share, and so reads that store from the start.
    var hasEntered = false
    private var inbox: [(key: String, value: [UInt8])] = []

    /// Encodes the alert settings and alert log of a managing host as a pub/sub message. This data is published in addition to
    /// being stored, because a store on a full disk rejects writes.
    static func encodeManagerAlertMessage(_ record: [UInt8], of host: String) -> [UInt8] {
        CBOR.array([.text(SignedAlertSettingsRecord.keyPrefix + host), .bytes(record)]).encoded()
    }

    /// Queues a key and value from the store that all hosts share. Returns false if the key isn't for history or alert data.
    mutating func enqueueStoreEntryIfHistoryOrAlert(_ key: String, _ value: [UInt8]) -> Bool {
        guard
            key.hasPrefix(HistoryJournalPage.keyPrefix) || key.hasPrefix(SignedAlertSettingsRecord.keyPrefix)
        else {
            return false
        }
        inbox.append((key, value))
        return true
    }

    /// Stores the problems that `host` has reported in a heartbeat.
    ///
    /// - Parameter report: the part of the heartbeat that lists the problems.
    /// - Returns: whether the host is new or its report has changed. False for a new host beyond `Limits.historyHostsMaximum`.
    mutating func recordHeartbeatAlertReport(_ report: CBOR?, from host: String) -> Bool {
        guard beating.contains(host) || beating.count < Limits.historyHostsMaximum else { return false }
        let former: HostAlertReport? = heard[host]
        // Accept only the sender's own problems. Ignore reports about other hosts, and any report that a host is unreachable.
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
