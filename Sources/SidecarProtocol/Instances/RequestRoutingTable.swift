// The values that the sidecar and its HTTP process exchange to load-balance individual HTTP requests.

import Identity
import Primitives

/// The instances that may receive the requests to one port of a callee. Instances that are being replaced or deny this caller
/// aren't listed.
package struct RequestRoutingTable: Hashable, Sendable {
    package enum InstanceAvailability: UInt8, Sendable {
        case open
        /// The instance takes no new connections, but still serves the open ones.
        case closed
        case unresponsive
    }

    package struct Instance: Hashable, Sendable {
        package let link: LinkID
        package let state: InstanceAvailability
        package let locality: InstanceProximity
        package let version: String

        package init(
            link: LinkID, state: InstanceAvailability = .open, locality: InstanceProximity = .host,
            version: String = ""
        ) {
            self.link = link
            self.state = state
            self.locality = locality
            self.version = version
        }
    }

    package var instances: [Instance]
    package var split: TrafficSplit?
    /// The initial value for this caller's `TrafficSplitPointGenerator`. The generator splits the requests among the versions of
    /// the called workload, according to each version's weight.
    package let point: UInt64

    package init(instances: [Instance] = [], split: TrafficSplit? = nil, point: UInt64 = 0) {
        self.instances = instances
        self.split = split
        self.point = point
    }
}

/// The request statistics of one instance since the previous summary.
package struct InstanceRequestStatistics: Hashable, Sendable {
    package static let pauseReason: String = "fails requests"

    package let link: LinkID
    package var requests: UInt64 = 0
    package var failures: UInt64 = 0
    package var hasUnanswered: Bool = false
    /// The remaining time for which the instance is excluded from load balancing, or nil.
    package var pause: MonotonicTime.Duration?

    package init(link: LinkID) { self.link = link }
}

// MARK: - Encoding

extension RequestRoutingTable {
    package var item: CBOR {
        let rows: [CBOR] = instances.map {
            .array([
                .unsigned($0.link.number), .unsigned(UInt64($0.state.rawValue)),
                .unsigned(UInt64($0.locality.rawValue)), .text($0.version),
            ])
        }
        return .array([.array(rows), split?.item ?? .null, .unsigned(point)])
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "route", count: 3)
        instances = try fields.list(0) { item in
            let row = try CBORFields(array: item, count: 4)
            return try Instance(
                link: LinkID(number: row.unsigned(0)), state: row.enumCase(1), locality: row.enumCase(2),
                version: row.text(3))
        }
        split = try fields.optionalValue(1, as: TrafficSplit.init)
        point = try fields.unsigned(2)
    }
}

extension InstanceRequestStatistics {
    package var item: CBOR {
        .array([
            .unsigned(link.number), .unsigned(requests), .unsigned(failures), .bool(hasUnanswered),
            pause.map { .unsigned($0.nanoseconds) } ?? .null,
        ])
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "summary", count: 5)
        link = try LinkID(number: fields.unsigned(0))
        requests = try fields.unsigned(1)
        failures = try fields.unsigned(2)
        hasUnanswered = try fields.bool(3)
        pause = fields[4]?.asUnsigned.map { min(.init(nanoseconds: $0), Limits.instancePauseMaximum) }
    }
}
