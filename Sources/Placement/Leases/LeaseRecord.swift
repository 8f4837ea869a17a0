// The parts of a lease that a host stores, sends and shows in its status.

import Primitives
import Workloads

/// A home with the epoch of its order.
package struct LeaseTerm: Hashable, Sendable {
    package var epoch: UInt64
    /// Empty before the first term.
    package var holder: String

    package init(epoch: UInt64, holder: String) { (self.epoch, self.holder) = (epoch, holder) }

    package static let none = LeaseTerm(epoch: 0, holder: "")

    /// Whether the other term is this one, or may follow it.
    package func admits(_ other: LeaseTerm) -> Bool { holder.isEmpty || other.epoch > epoch || other == self }
}

/// The hosts whose majority grants a lease.
package struct LeaseVoters: Hashable, Sendable {
    /// Sorted.
    package var hosts: [String]
    /// The last term that these voters have confirmed. Its holder has the newest data.
    package var term = LeaseTerm.none
    /// Rises with each change.
    package var version: UInt64 = 0

    package func isNewer(than other: LeaseVoters) -> Bool {
        (term.epoch, version) > (other.term.epoch, other.version)
    }
}

/// A host's durable state of one lease.
package struct LeaseRecord: Hashable, Sendable {
    package let origin: LeaseOrigin
    /// The last term that this host has voted for.
    package var promise = LeaseTerm.none
    package var voters: LeaseVoters

    package init(_ origin: LeaseOrigin) {
        (self.origin, voters) = (origin, LeaseVoters(hosts: [origin.host]))
    }

    /// Whether this host may ever vote for the term.
    package func admits(_ term: LeaseTerm) -> Bool { promise.admits(term) && voters.term.admits(term) }
}

package struct LeaseStatus: Hashable, Sendable {
    package var record: LeaseRecord
    /// Whether this host holds the lease.
    package var isHeld = false
    /// The term whose holder this host has missed for `Limits.leaseWaitSpan`.
    package var lapsed: LeaseTerm?

    package init(_ record: LeaseRecord) { self.record = record }
}

package struct LeaseMessage: Hashable, Sendable {
    package enum Kind: UInt64, Sendable {
        case request = 0
        /// A request by a home that has been without its lease for a while. It doesn't put off a takeover.
        case lateRequest = 1
        case grant = 2
        case refusal = 3
    }

    package var kind: Kind
    package var sender: String
    package var origin: LeaseOrigin
    package var term: LeaseTerm
    /// The newest that the sender knows.
    package var voters: LeaseVoters
    /// Tells the holder's runner from its predecessors. Answers repeat it.
    package var run: UInt64
    /// When the request was sent, by the holder's clock. Answers repeat it.
    package var time: MonotonicTime
}

// MARK: - Encoding

extension LeaseTerm {
    var item: CBOR { .array([.unsigned(epoch), .text(holder)]) }

    init(_ item: CBOR) throws(CBORError) {
        guard case .array(let parts) = item, parts.count >= 2, case .unsigned(let epoch) = parts[0],
            case .text(let holder) = parts[1], epoch < 1 << 62
        else { throw .unexpected(field: "term") }
        self.init(epoch: epoch, holder: holder)
    }
}

extension LeaseVoters {
    var item: CBOR { .array([.array(hosts.map { .text($0) }), term.item, .unsigned(version)]) }

    init(_ item: CBOR) throws(CBORError) {
        guard case .array(let parts) = item, parts.count >= 3, case .unsigned(let version) = parts[2],
            version < 1 << 62
        else { throw .unexpected(field: "voters") }
        self.init(
            hosts: Set(try VolumeRecord.texts(parts[0])).sorted(), term: try LeaseTerm(parts[1]),
            version: version)
    }
}

extension LeaseRecord {
    package var item: CBOR { .array([origin.item, promise.item, voters.item]) }

    package init(_ item: CBOR) throws(CBORError) {
        guard case .array(let parts) = item, parts.count >= 3, let origin = LeaseOrigin(parts[0]) else {
            throw .unexpected(field: "lease")
        }
        self.init(origin)
        (promise, voters) = (try LeaseTerm(parts[1]), try LeaseVoters(parts[2]))
    }
}

extension LeaseStatus {
    var item: CBOR { .array([record.item, .bool(isHeld), lapsed?.item ?? .null]) }

    init(_ item: CBOR) throws(CBORError) {
        guard case .array(let parts) = item, parts.count >= 3 else { throw .unexpected(field: "lease") }
        self.init(try LeaseRecord(parts[0]))
        (isHeld, lapsed) = (parts[1] == .bool(true), try? LeaseTerm(parts[2]))
    }
}

extension LeaseMessage {
    package var item: CBOR {
        .array([
            .unsigned(kind.rawValue), .text(sender), origin.item, term.item, voters.item, .unsigned(run),
            .unsigned(time.nanoseconds),
        ])
    }

    package init(_ item: CBOR) throws(CBORError) {
        guard case .array(let parts) = item, parts.count >= 7, case .unsigned(let number) = parts[0],
            let kind = Kind(rawValue: number), case .text(let sender) = parts[1],
            let origin = LeaseOrigin(parts[2]), case .unsigned(let run) = parts[5],
            case .unsigned(let time) = parts[6]
        else { throw .unexpected(field: "message of a lease") }
        self.init(
            kind: kind, sender: sender, origin: origin, term: try LeaseTerm(parts[3]),
            voters: try LeaseVoters(parts[4]), run: run, time: MonotonicTime(nanoseconds: time))
    }
}
