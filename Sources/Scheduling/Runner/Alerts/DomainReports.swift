// The part of the store's traffic that is for history and alerts, on its way between a placer and the runner.

import Placement
import Primitives

struct DomainReports {
    /// The report for this host's next heartbeat.
    var own: HostReport?
    /// The report from the last heartbeat of each host. Hosts of earlier releases have none.
    private(set) var heard: [String: HostReport] = [:]
    /// Hosts of which any heartbeat has come.
    private(set) var beating: Set<String> = []
    /// The store is being read again.
    var hasEntered = false
    private var inbox: [(key: String, value: [UInt8])] = []

    /// A record is published besides being stored, since a store on a full disk takes nothing.
    static func message(_ record: [UInt8], of host: String) -> [UInt8] {
        CBOR.array([.text(ManagerRecord.keyPrefix + host), .bytes(record)]).encoded()
    }

    /// False for a key that belongs to neither history nor alerts.
    mutating func take(_ key: String, _ value: [UInt8]) -> Bool {
        guard key.hasPrefix(HistoryPage.keyPrefix) || key.hasPrefix(ManagerRecord.keyPrefix) else {
            return false
        }
        inbox.append((key, value))
        return true
    }

    /// - Parameter report: the part of the heartbeat that holds the report.
    /// - Returns: whether it says something new.
    mutating func hear(_ report: CBOR?, of host: String) -> Bool {
        guard beating.contains(host) || beating.count < Limits.historyHostsMaximum else { return false }
        let former: HostReport? = heard[host]
        // A host tells of its own troubles alone.
        heard[host] = report.flatMap(HostReport.init).map { report in
            HostReport(
                revision: report.revision,
                troubles: report.troubles.filter { $0.host == host && $0.kind != .hostLost })
        }
        return beating.insert(host).inserted || heard[host] != former
    }

    var hasInbox: Bool { !inbox.isEmpty }

    mutating func takeInbox() -> [(key: String, value: [UInt8])] {
        defer { inbox = [] }
        return inbox
    }
}
