import Identity
import Primitives
import Workloads

/// A flow record: one line of a sidecar's log of connections and refusals.
///
/// This is a class because a record passes through several queues, and each copy of a struct would retain a dozen fields.
package final class FlowRecord: Sendable {
    package enum Event: String, Hashable, Sendable {
        case open, minute, close, denied, refused
        /// A summary of how often a refusal that is already in the log occurred. Written once, when the sidecar exits.
        case repeated
    }

    /// A refused attempt that isn't a flow, such as a name lookup or a connection to a port without a listener.
    package struct Attempt: Hashable, Sendable {
        /// The target of the attempt, such as `web.mesh`, `web.mesh:81` or `example.com`.
        package var name: String
        /// How many times this attempt has been refused, including this time. Always 1 for an HTTP request.
        package var count: UInt64
        /// The method and path, if an HTTP request was refused.
        package var request: String?
        package init(_ name: String, count: UInt64 = 1, request: String? = nil) {
            self.request = request
            self.name = name
            self.count = count
        }
    }

    package struct CallerOrCallee: Hashable, Sendable {
        package var identity: String
        /// The linked pool of this end; nil for the recording sidecar's own domain.
        package var pool: PoolName?
        package var version: String
        package var endpoint: Endpoint?
        /// The workload's name; nil if this end is outside the mesh.
        package var name: PeerName? {
            (try? SPIFFEIdentity(parsing: identity))?.workload.map { PeerName($0, in: pool) }
        }

        package init(identity: String, pool: PoolName? = nil, version: String, endpoint: Endpoint?) {
            self.pool = pool
            self.identity = identity
            self.version = version
            self.endpoint = endpoint
        }
    }

    package let time: WallTime
    package let event: Event
    package let flow: FlowID?
    package let direction: FlowDirection
    package let port: ServicePort
    package let source: CallerOrCallee
    package let destination: CallerOrCallee
    package let isAllowed: Bool
    /// The deciding rule, such as `accepts[0] default/client`.
    package let rule: String
    package let head: PolicyEpochAndHash
    package let decisionEpoch: UInt64
    package let bytesSent: UInt64
    package let bytesReceived: UInt64
    package let durationMilliseconds: UInt64
    package let reason: CloseReason?
    /// The details of a refused attempt, or nil if the record is about a flow.
    package let attempt: Attempt?
    /// The name of the recording sidecar's pool, if the other end is in another pool.
    package let ownPool: PoolName?

    package init(
        time: WallTime, event: Event, flow: FlowID?, direction: FlowDirection, port: ServicePort,
        source: CallerOrCallee, destination: CallerOrCallee, isAllowed: Bool, rule: String,
        head: PolicyEpochAndHash,
        decisionEpoch: UInt64, bytesSent: UInt64, bytesReceived: UInt64, durationMilliseconds: UInt64,
        reason: CloseReason?, attempt: Attempt? = nil, ownPool: PoolName? = nil
    ) {
        self.time = time
        self.event = event
        self.flow = flow
        self.direction = direction
        self.port = port
        self.source = source
        self.destination = destination
        self.isAllowed = isAllowed
        self.rule = rule
        self.head = head
        self.decisionEpoch = decisionEpoch
        self.bytesSent = bytesSent
        self.bytesReceived = bytesReceived
        self.durationMilliseconds = durationMilliseconds
        self.reason = reason
        self.attempt = attempt
        self.ownPool = ownPool
    }

    /// Returns a copy with the given values.
    package func with(
        time: WallTime? = nil, event: Event? = nil, attempt: Attempt? = nil, ownPool: PoolName? = nil
    ) -> FlowRecord {
        FlowRecord(
            time: time ?? self.time, event: event ?? self.event, flow: flow, direction: direction, port: port,
            source: source, destination: destination, isAllowed: isAllowed, rule: rule, head: head,
            decisionEpoch: decisionEpoch, bytesSent: bytesSent, bytesReceived: bytesReceived,
            durationMilliseconds: durationMilliseconds, reason: reason, attempt: attempt ?? self.attempt,
            ownPool: ownPool ?? self.ownPool)
    }
}
