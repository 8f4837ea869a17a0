// The ways in which a link can be broken, for `mesh check`, `mesh pool list` and the alert `pool-link`.

import Identity
import Primitives
import Workloads

package enum PoolLinkProblem: Hashable, Sendable {
    /// This host doesn't have the link's anchor.
    case noRecord
    case contested
    /// The other pool has ended the link.
    case oneSided
    /// No host has been connected to the other pool for this many seconds; nil if none ever has.
    case disconnected(seconds: Int?)
    case untrusted(PoolTrust.Obstacle)
    /// The other pool hasn't confirmed this pool's latest revocations.
    case behindOnRemoval
    /// The other pool enforces revocations or locks of this pool that this pool's policy doesn't have.
    case diverged
    /// The other pool's clock is ahead by this many seconds, or behind if the number is negative.
    case clocksDiffer(seconds: Int64)
    /// This pool has a manager that the other pool can't verify, after a takeover by code.
    case unknownManager
    /// Either pool has changed its managers so often that the link will soon stop following.
    case logNearlyFull

    /// The share of the log of statements after which a new anchor is due.
    private static let nearlyFull: Int = Limits.poolStatementsMaximum * 7 / 8

    /// Returns the problems of one link, worst first.
    package static func all(
        of record: PoolRecord?, ownPolicies: [SignedPolicy], ownBundle: TrustBundle, at now: WallTime
    ) -> [PoolLinkProblem] {
        guard let record else { return [.noRecord] }
        guard !record.isOneSided else { return [.oneSided] }
        var found: [PoolLinkProblem] = []
        let contact: PoolContact = record.contact
        if contact.clockAhead.magnitude * 1_000 >= Limits.peerClockSkew.milliseconds {
            found.append(.clocksDiffer(seconds: contact.clockAhead))
        }
        if !record.canBeFollowed(to: ownBundle) { found.append(.unknownManager) }
        let silence: MonotonicTime.Duration? = contact.time.map { $0.duration(until: now) }
        if silence.map({ $0 >= Limits.poolContactTimeout }) ?? true {
            found.append(.disconnected(seconds: silence.map { Int($0.milliseconds / 1_000) }))
        }
        guard silence != nil else { return found }
        if let obstacle = record.trust.obstacle { found.append(.untrusted(obstacle)) }
        let own = PoolPolicyReceipt(of: ownPolicies)
        if contact.receipt.diverges(from: own) {
            found.append(.diverged)
        } else if !contact.receipt.hasSameRevocations(as: own) {
            found.append(.behindOnRemoval)
        }
        if !record.trust.log.isFull,
            max(record.trust.log.statements.count, record.ownLog.statements.count) >= nearlyFull
        {
            found.append(.logNearlyFull)
        }
        return found
    }

    /// Describes the problem of the link to `pool`.
    package func description(for pool: PoolName) -> String {
        switch self {
        case .noRecord:
            "this host doesn't have the key of the link to \(pool), so its workloads can't use the link"
        case .contested: "two managers have linked \(pool) at the same time, so neither link applies"
        case .oneSided: "\(pool) has ended the link"
        case .disconnected(nil): "no host has been connected to \(pool) yet"
        case .disconnected(let seconds?): "no host has been connected to \(pool) for \(seconds / 60) minutes"
        case .untrusted(.noPolicy): "the policy of \(pool) hasn't arrived, so calls with \(pool) are refused"
        case .untrusted(.oversizedPolicy):
            "the policy of \(pool) exceeds \(Limits.poolPolicyBytesMaximum >> 10) KiB, so calls with \(pool) are refused"
        case .untrusted(.tooManyStatements):
            "\(pool) has changed its managers more than \(Limits.poolStatementsMaximum) times, so calls with \(pool) are refused"
        case .behindOnRemoval:
            "\(pool) hasn't confirmed the latest removal or revocation, and may still accept those keys"
        case .diverged:
            "\(pool) enforces another version of this pool's revocations and locks, as happens after a restore from an older disk"
        case .clocksDiffer(let seconds):
            "the clocks of \(pool) are \(seconds.magnitude) s \(seconds > 0 ? "ahead" : "behind"), so certificates may be refused"
        case .unknownManager: "\(pool) can't verify a manager that has taken over here"
        case .logNearlyFull: "the link to \(pool) can follow only a few more changes of managers"
        }
    }

    package func fix(for pool: PoolName) -> String {
        let relink: String = "link the pools again with mesh pool invite and mesh pool link"
        return switch self {
        case .noRecord: "connect this host to another host of this pool, or " + relink
        case .diverged: "repeat any removal or revocation that was lost here, and then " + relink
        case .oneSided: "run mesh pool unlink \(pool), or " + relink
        case .disconnected, .behindOnRemoval, .untrusted(.noPolicy):
            "check that a host of either pool accepts connections on port 7400/tcp; if all addresses have changed, "
                + relink
        case .untrusted(.oversizedPolicy): "apply a smaller policy in \(pool)"
        case .clocksDiffer: "synchronize the clocks of both pools"
        case .contested, .untrusted(.tooManyStatements), .unknownManager, .logNearlyFull: relink
        }
    }
}

extension PoolRecord {
    /// Whether this pool knows an address of the other pool that it may dial.
    package var hasDialableAddress: Bool {
        !anchor.seeds.isEmpty
            || hosts.values.contains { $0.endpoints.contains { link.mayDial($0.address, ownAddresses: []) } }
    }
}
