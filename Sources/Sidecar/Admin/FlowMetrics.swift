// The sidecar's counters.

import Primitives
import SidecarProtocol
import Transport
import Workloads

/// Counts that aren't a flow's.
struct SidecarCounters {
    var handshakes: UInt64 = 0
    /// Callers that knew the key, and failed after it.
    var failedHandshakes: UInt64 = 0
    var renewals: UInt64 = 0
    var renewalFailures: UInt64 = 0
    /// Connections of the workload that were closed at once, since a limit was reached.
    var refusedConnections: UInt64 = 0
    /// Attempts to leave the mesh that weren't allowed.
    var egressRefusals: UInt64 = 0
    var descriptorsMaximum = 1024
    /// Steps of this process's confinement that the kernel refused.
    var confinementFailures = 0
}

/// Flows by the two workloads at their ends, from the records that the core makes of them.
struct FlowMetrics {
    struct Key: Hashable {
        var direction: FlowDirection
        var source: String
        var sourceVersion: String
        var destination: String
        var destinationVersion: String
        var flowProtocol: FlowProtocol

        init(_ record: FlowRecord) {
            direction = record.direction
            source = record.source.identity
            sourceVersion = record.source.version
            destination = record.destination.identity
            destinationVersion = record.destination.version
            flowProtocol = record.port.protocol
        }

        /// The key under which flows are counted once there are too many series.
        init(overflow direction: FlowDirection, _ flowProtocol: FlowProtocol = .tcp) {
            self.direction = direction
            self.flowProtocol = flowProtocol
            source = "other"
            sourceVersion = ""
            destination = "other"
            destinationVersion = ""
        }

        var peer: String { direction == .outbound ? destination : source }
    }

    struct Totals {
        var opened: UInt64 = 0
        var closed: UInt64 = 0
        /// Bytes of closed flows.
        var sent: UInt64 = 0
        var received: UInt64 = 0
    }

    private(set) var totals: [Key: Totals] = [:]
    /// Caches the last key: most records are of the same two workloads, and five strings take long to hash.
    private var last: (key: Key, index: Dictionary<Key, Totals>.Index)?
    /// Flows that ended by another reason than their workloads'.
    private(set) var cuts: [CloseReason: UInt64] = [:]
    private(set) var refused: [CloseReason: UInt64] = [:]
    private(set) var denied: UInt64 = 0
    /// Names that neither `calls` nor `egress` has.
    private(set) var names: UInt64 = 0

    mutating func count(_ record: FlowRecord) {
        switch record.event {
        case .minute, .repeated: break
        case .denied: if record.port.port == 0 { names += 1 } else { denied += 1 }
        case .refused: if let reason = record.reason { refused[reason, default: 0] += 1 }
        case .open: update(record) { $0.opened += 1 }
        case .close:
            update(record) {
                $0.closed += 1
                $0.sent &+= record.bytesSent
                $0.received &+= record.bytesReceived
            }
            if let reason = record.reason, reason.isCut { cuts[reason, default: 0] += 1 }
        }
    }

    /// The totals, including the bytes that open flows have moved so far.
    func totals(with open: [FlowRecord]) -> [(key: Key, totals: Totals)] {
        var all = totals
        for record in open {
            let key =
                all[Key(record)] == nil ? Key(overflow: record.direction, record.port.protocol) : Key(record)
            all[key, default: Totals()].sent &+= record.bytesSent
            all[key, default: Totals()].received &+= record.bytesReceived
        }
        return all.sorted {
            (
                $0.key.direction.rawValue, $0.key.source, $0.key.destination, $0.key.sourceVersion,
                "\($0.key.flowProtocol)"
            )
                < (
                    $1.key.direction.rawValue, $1.key.source, $1.key.destination, $1.key.sourceVersion,
                    "\($1.key.flowProtocol)"
                )
        }.map { (key: $0.key, totals: $0.value) }
    }

    private mutating func update(_ record: FlowRecord, _ change: (inout Totals) -> Void) {
        var key = Key(record)
        if let last, last.key == key { return change(&totals.values[last.index]) }
        if totals[key] == nil, totals.count >= Limits.metricSeriesMaximum {
            key = Key(overflow: record.direction, record.port.protocol)
        }
        change(&totals[key, default: Totals()])
        last = totals.index(forKey: key).map { (key, $0) }
    }
}

extension CloseReason {
    /// Ended by a sidecar and not by a workload.
    fileprivate var isCut: Bool {
        switch self {
        case .finished, .workloadReset, .workloadRefused, .idle: false
        case .policy, .expiry, .revocation, .lease, .sessionLost, .unreachable, .limit, .protocolError,
            .shutdown, .duplicate, .untrusted, .lock, .freshness, .unrecorded:
            true
        }
    }
}
