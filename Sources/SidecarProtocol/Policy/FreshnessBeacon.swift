// A beacon: a signed heartbeat that `mesh policy beacon` sends.
//
// A policy may list the keys that sign these heartbeats (freshness keys). If the policy is enforced, connections within the mesh
// then continue for at most `Limits.lease` after the last heartbeat signed with a listed key, or after a grace period starts. A
// heartbeat asserts nothing but its creation time.

import Identity
import Primitives

package struct FreshnessBeacon: Hashable, Sendable {
    package let trustDomain: TrustDomainID
    package let issuedAt: WallTime
    /// The 16-byte ID of the key that signed this policy heartbeat.
    package let keyID: [UInt8]
    private let signed: SignedBytes

    private enum BeaconFieldKey {
        static let trustDomain: UInt64 = 2
        static let issuedAt: UInt64 = 3
        static let keyID: UInt64 = 4
    }

    /// Returns an encoded policy heartbeat (beacon) for the time `now`, signed with `key`.
    package static func signedBeaconBytes(
        of trustDomain: TrustDomainID, at now: WallTime, by key: SigningKeyPair
    ) -> [UInt8] {
        var written = VersionedCBORFields()
        written.known[BeaconFieldKey.trustDomain] = .bytes(trustDomain.bytes)
        written.known[BeaconFieldKey.issuedAt] = now.item
        written.known[BeaconFieldKey.keyID] = .bytes(key.publicKey.keyID)
        return SignedBytes(body: written.encoded(), context: .beacon, signedBy: key).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(PolicyError) {
        guard bytes.count <= Limits.beaconBytesMaximum else { throw .tooLarge(bytes: bytes.count) }
        do { signed = try SignedBytes(canonical: bytes) } catch { throw PolicyError(error) }
        let read: VersionedCBORFields
        do {
            read = try VersionedCBORFields(
                canonical: signed.body, of: "beacon", keys: BeaconFieldKey.trustDomain...BeaconFieldKey.keyID)
        } catch { throw PolicyError(error) }
        do throws(CBORError) {
            guard
                let domain = TrustDomainID(try read.known.bytes(BeaconFieldKey.trustDomain, "trust domain")),
                read.known.has(BeaconFieldKey.issuedAt)
            else { throw .unexpected(field: "trust domain or issue time") }
            trustDomain = domain
            issuedAt = try read.known.wallTime(BeaconFieldKey.issuedAt, "issue time")
            keyID = try read.known.bytes(BeaconFieldKey.keyID, "key id", count: 16)
        } catch { throw PolicyError(error) }
    }

    package func isSigned(by key: SigningPublicKey) -> Bool {
        keyID == key.keyID && signed.isValid(context: .beacon, signedBy: key)
    }
}

/// Tracks the signed heartbeats (beacons) that are valid under the current policy.
package struct PolicyFreshnessTracker: Sendable {
    /// For each signing key, the issue time of its latest policy heartbeat, so that a replayed heartbeat has no effect.
    private var newest: [[UInt8]: WallTime] = [:]
    /// The time at which connections stop being allowed unless another signed policy heartbeat arrives. Nil before the first
    /// heartbeat or grace period, and after the current heartbeat has been discarded.
    package private(set) var until: MonotonicTime?
    /// The signed policy heartbeat from which `until` was computed, retained for peers that connect later.
    package private(set) var beacon: [UInt8]?

    package init() {}

    /// Verifies and records a signed policy heartbeat (beacon). Returns whether the heartbeat postpones the deadline `until`.
    package mutating func verifyAndRecordBeacon(
        _ bytes: [UInt8], for policy: PolicyDocument, at now: Now
    ) throws(PolicyError) -> Bool {
        let beacon = try FreshnessBeacon(canonical: bytes)
        guard beacon.trustDomain == policy.trustDomain else {
            throw .wrongDomain(beacon.trustDomain, expected: policy.trustDomain)
        }
        guard let key = policy.freshnessKeys.first(where: { $0.keyID == beacon.keyID }) else {
            throw .unknownFreshnessKey(keyID: beacon.keyID)
        }
        if let known = newest[beacon.keyID], beacon.issuedAt <= known { throw .repeatedBeacon }
        guard beacon.isSigned(by: key) else { throw .badSignature }
        guard beacon.issuedAt <= now.wall + Limits.peerClockSkew else {
            throw .notYetIssued(
                milliseconds: beacon.issuedAt.milliseconds &- (now.wall + Limits.peerClockSkew).milliseconds)
        }
        let age = max(0, now.wall.milliseconds &- beacon.issuedAt.milliseconds)
        let lease = Int64(Limits.lease.milliseconds)
        guard age < lease else { throw .staleBeacon(milliseconds: age &- lease) }
        newest[beacon.keyID] = beacon.issuedAt
        let end = now.monotonic + .milliseconds(UInt64(lease - age))
        if let until, end <= until { return false }
        until = end
        self.beacon = bytes
        return true
    }

    /// Allows `Limits.lease` for the first signed policy heartbeat to arrive. Used when a policy that requires these heartbeats
    /// replaces one that didn't.
    package mutating func startGracePeriodForFirstBeacon(at now: MonotonicTime) {
        if until == nil { until = now + Limits.lease }
    }

    /// Forgets the heartbeat signing keys that the policy no longer lists. If such a key signed the current heartbeat, discards
    /// that heartbeat too.
    package mutating func discardBeacons(notSignedByAnyOf keys: [SigningPublicKey]) {
        let kept = Set(keys.map(\.keyID))
        newest = newest.filter { kept.contains($0.key) }
        if let beacon, let known = try? FreshnessBeacon(canonical: beacon), !kept.contains(known.keyID) {
            self.beacon = nil
            until = nil
        }
    }

    package func isFresh(at now: MonotonicTime) -> Bool { until.map { now < $0 } ?? false }
}

extension Limits {
    package static let beaconBytesMaximum = 256
}
