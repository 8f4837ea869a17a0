// The sidecar's counters.

import Identity
import Primitives
import SidecarProtocol
import Transport
import Workloads

/// The sidecar's counters that aren't attributed to individual connections.
struct SidecarCounters {
    var handshakes: UInt64 = 0
    /// The number of failed handshakes, counting only those in which the connecting peer knew this sidecar's key.
    var failedHandshakes: UInt64 = 0
    var renewals: UInt64 = 0
    var renewalFailures: UInt64 = 0
    /// The number of the workload's and outside clients' connections that were closed immediately, for example at a limit or
    /// during shutdown.
    var refusedConnections: UInt64 = 0
    /// The number of denied attempts to connect to destinations outside the mesh.
    var egressRefusals: UInt64 = 0
    var descriptorsMaximum = 1024
    /// The number of this process's sandboxing steps that the kernel rejected.
    var confinementFailures = 0
}

/// Connection metrics, aggregated by source and destination workload from the core's flow records.
struct FlowMetrics {
    struct Key: Hashable {
        var direction: FlowDirection
        var source: String
        var sourceVersion: String
        var destination: String
        var destinationVersion: String
        var flowProtocol: FlowProtocol
        /// The linked pool of the source or the destination.
        var sourcePool: PoolName?
        var destinationPool: PoolName?

        init(_ record: FlowRecord) {
            direction = record.direction
            source = record.source.identity
            sourceVersion = record.source.version
            destination = record.destination.identity
            destinationVersion = record.destination.version
            flowProtocol = record.port.protocol
            (sourcePool, destinationPool) = (record.source.pool, record.destination.pool)
        }

        /// Creates the catch-all key under which flows are counted once the limit on metric series is reached.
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

    struct FlowAndByteCounts {
        var opened: UInt64 = 0
        var closed: UInt64 = 0
        /// The bytes sent by flows that have closed.
        var sent: UInt64 = 0
        var received: UInt64 = 0
    }

    private(set) var totals: [Key: FlowAndByteCounts] = [:]
    /// Caches the most recently used key and its index in `totals`. Most flow records have the same key, and hashing a key's
    /// strings is slow.
    private var last: (key: Key, index: Dictionary<Key, FlowAndByteCounts>.Index)?
    /// The number of flows that a sidecar closed, rather than a workload, by reason. Idle timeouts aren't counted.
    private(set) var cuts: [CloseReason: UInt64] = [:]
    private(set) var refused: [CloseReason: UInt64] = [:]
    private(set) var denied: UInt64 = 0
    /// The number of denials that have no port. These are normally lookups of a name that is in neither `calls` nor `egress`.
    private(set) var names: UInt64 = 0

    mutating func record(_ record: FlowRecord) {
        switch record.event {
        case .minute, .repeated: break
        case .denied: if record.port.port == 0 { names += 1 } else { denied += 1 }
        case .refused: if let reason = record.reason { refused[reason, default: 0] += 1 }
        case .open: updateTotals(for: record) { $0.opened += 1 }
        case .close:
            updateTotals(for: record) {
                $0.closed += 1
                $0.sent &+= record.bytesSent
                $0.received &+= record.bytesReceived
            }
            if let reason = record.reason, reason.isCut { cuts[reason, default: 0] += 1 }
        }
    }

    /// Returns the sorted totals, including the bytes that the flows in `open` have transferred so far.
    func sortedTotals(includingOpenFlows open: [FlowRecord]) -> [(key: Key, totals: FlowAndByteCounts)] {
        var all = totals
        for record in open {
            let key =
                all[Key(record)] == nil ? Key(overflow: record.direction, record.port.protocol) : Key(record)
            all[key, default: FlowAndByteCounts()].sent &+= record.bytesSent
            all[key, default: FlowAndByteCounts()].received &+= record.bytesReceived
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

    private mutating func updateTotals(for record: FlowRecord, _ change: (inout FlowAndByteCounts) -> Void) {
        var key = Key(record)
        if let last, last.key == key { return change(&totals.values[last.index]) }
        if totals[key] == nil, totals.count >= Limits.metricSeriesMaximum {
            key = Key(overflow: record.direction, record.port.protocol)
        }
        change(&totals[key, default: FlowAndByteCounts()])
        last = totals.index(forKey: key).map { (key, $0) }
    }
}

extension CloseReason {
    /// Whether this reason means that a sidecar closed the flow, rather than a workload. An idle timeout doesn't count.
    fileprivate var isCut: Bool {
        switch self {
        case .finished, .workloadReset, .workloadRefused, .idle: false
        case .policy, .expiry, .revocation, .lease, .sessionLost, .unreachable, .limit, .protocolError,
            .shutdown, .duplicate, .untrusted, .lock, .freshness, .unrecorded:
            true
        }
    }
}
