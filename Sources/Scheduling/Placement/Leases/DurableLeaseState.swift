// The data that a host stores, sends and reports about a failover lease: the expiring permission to run a service on its volumes.

import Primitives
import Workloads

/// A period during which one host owns a failover lease. A term consists of that host, which stores the service's volumes, and an
/// epoch: a counter that increases each time a deployment assigns the volumes to a new host.
package struct LeaseTerm: Hashable, Sendable {
    package var epoch: UInt64
    /// The name of the host that owns the failover lease, or empty if no host has owned it yet.
    package var holder: String

    package init(epoch: UInt64, holder: String) {
        self.epoch = epoch
        self.holder = holder
    }

    package static let none = LeaseTerm(epoch: 0, holder: "")

    /// Returns whether `other` is the same period of lease ownership as this one, or is allowed to come after this one.
    package func equalsOrMayPrecede(_ other: LeaseTerm) -> Bool {
        holder.isEmpty || other.epoch > epoch || other == self
    }
}

/// The hosts that vote on a failover lease. A majority of these hosts grants the lease.
package struct LeaseVoters: Hashable, Sendable {
    /// The names of the voting hosts, sorted.
    package var hosts: [String]
    /// The last period of lease ownership that the voting hosts have confirmed. The host that owns the lease in that period has
    /// the newest data.
    package var term = LeaseTerm.none
    /// A number that increases each time the set of voting hosts or `syncedCopies` changes.
    package var version: UInt64 = 0
    /// The copies that have every sync acknowledged in `term`. Empty for a service without `sync`.
    package var syncedCopies: Set<SyncedCopy> = []

    /// Returns whether `host` has every acknowledged sync, and may therefore take over automatically.
    ///
    /// - Parameter session: the session of the host's copy, or 0 if a person has chosen the host or the service has no `sync`.
    package func admitsTakeover(by host: String, session: UInt64) -> Bool {
        session == 0 || term.holder == host || syncedCopies.contains(SyncedCopy(host: host, session: session))
    }

    package func isNewer(than other: LeaseVoters) -> Bool {
        (term.epoch, version) > (other.term.epoch, other.version)
    }
}

/// The state that a host keeps on disk for one failover lease.
package struct DurableLeaseState: Hashable, Sendable {
    package let origin: TakeoverLeaseID
    /// The last period of lease ownership that this host has voted for.
    package var promise = LeaseTerm.none
    package var voters: LeaseVoters

    package init(_ origin: TakeoverLeaseID) {
        self.origin = origin
        voters = LeaseVoters(hosts: [origin.host])
    }

    /// Returns whether this host may ever vote for `term`, a period in which one host owns the lease.
    package func mayVoteForTerm(_ term: LeaseTerm) -> Bool {
        promise.equalsOrMayPrecede(term) && voters.term.equalsOrMayPrecede(term)
    }
}

package struct LeaseStatus: Hashable, Sendable {
    package var record: DurableLeaseState
    /// Whether this host holds the lease.
    package var isHeld = false
    /// The period of lease ownership that has lapsed, if any. A period lapses when this host hasn't heard from the lease's owner
    /// for `Limits.leaseWaitDuration`.
    package var lapsed: LeaseTerm?

    package init(_ record: DurableLeaseState) { self.record = record }
}

package struct LeaseMessage: Hashable, Sendable {
    package enum Kind: UInt64, Sendable {
        case request = 0
        /// A lease request from the host that stores the volumes, while that host doesn't hold the lease. A newly assigned host
        /// sends `request` instead for a while. Unlike `request`, this request doesn't postpone a failover to another host.
        case lateRequest = 1
        case grant = 2
        case refusal = 3
    }

    package var kind: Kind
    package var sender: String
    package var origin: TakeoverLeaseID
    package var term: LeaseTerm
    /// The hosts that vote on the lease, in the newest version that the sender knows.
    package var voters: LeaseVoters
    /// An ID that distinguishes the lease holder's runner process from earlier runners on that host. Replies repeat this ID.
    package var run: UInt64
    /// The time at which the lease request was sent, by the lease holder's clock. Replies repeat this time.
    package var time: MonotonicTime
}

// MARK: - Encoding

extension LeaseTerm {
    var item: CBOR { .array([.unsigned(epoch), .text(holder)]) }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "term")
        try self.init(epoch: fields.unsigned(0, below: 1 << 62), holder: fields.text(1))
    }
}

extension LeaseVoters {
    var item: CBOR {
        .array(
            [.texts(hosts), term.item, .unsigned(version)] + (syncedCopies.isEmpty ? [] : [syncedCopies.item])
        )
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "voters")
        hosts = Set(try fields.texts(0, "names")).sorted()
        term = try LeaseTerm(fields.item(1))
        version = try fields.unsigned(2, below: 1 << 62)
        syncedCopies = try Set(fields, 3)
    }
}

extension DurableLeaseState {
    package var item: CBOR { .array([origin.item, promise.item, voters.item]) }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "lease")
        origin = try TakeoverLeaseID(fields.item(0))
        promise = try LeaseTerm(fields.item(1))
        voters = try LeaseVoters(fields.item(2))
    }
}

extension LeaseStatus {
    var item: CBOR { .array([record.item, .bool(isHeld), lapsed?.item ?? .null]) }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "lease", atLeast: 3)
        record = try DurableLeaseState(fields.item(0))
        isHeld = fields.isTrue(1)
        lapsed = try? LeaseTerm(fields.item(2))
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
        let fields = try CBORFields(array: item, of: "message of a lease")
        try self.init(
            kind: fields.enumCase(0), sender: fields.text(1), origin: TakeoverLeaseID(fields.item(2)),
            term: LeaseTerm(fields.item(3)), voters: LeaseVoters(fields.item(4)), run: fields.unsigned(5),
            time: MonotonicTime(nanoseconds: fields.unsigned(6)))
    }
}
