// Tracks the domain's manager hosts. Each manager publishes its public key and alert settings, signed, as a
// `SignedAlertSettingsRecord` in the store that all hosts share. If this host is a manager, the registry also holds this host's
// own key.

import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

struct ManagerKeyRegistry {
    private(set) var own: ManagerSigningKey?
    /// The verified records that other managers have published, by host name.
    private(set) var records: [String: SignedAlertSettingsRecord] = [:]
    /// The signed data that each manager has published, as received and before verification. The bytes are retained because they
    /// can arrive before the root certificate that verifies them.
    private var heard: [String: [UInt8]] = [:]
    private var trust: DeploymentOrderVerifier?

    /// The public keys of the manager hosts. History and alert data is encrypted with these keys.
    var recipientKeys: [X25519PublicKey] {
        (records.values.map(\.sealKey) + (own.map { [$0.seal.publicKey] } ?? []))
            .sorted { $0.bytes.lexicographicallyPrecedes($1.bytes) }
    }

    /// Stores and verifies the signed key and alert settings that the manager `host` has published.
    ///
    /// - Returns: the decoded data if it is new and valid.
    mutating func storeAndVerifyManagerRecord(_ bytes: [UInt8], of host: String) -> SignedAlertSettingsRecord?
    {
        guard heard[host] != bytes, WorkloadName.isDNSLabel(host),
            heard.values.reduce(bytes.count, { $0 + $1.count }) <= Limits.managerRecordsBytesMaximum
        else { return nil }
        let record = decodeAndVerifyManagerRecord(bytes, of: host)
        if let known = records[host] {
            guard let record, record.revision >= known.revision || record.sealKey != known.sealKey else {
                return nil
            }
        }
        heard[host] = bytes
        records[host] = record
        return record
    }

    private func decodeAndVerifyManagerRecord(_ bytes: [UInt8], of host: String) -> SignedAlertSettingsRecord?
    {
        trust.flatMap { SignedAlertSettingsRecord(canonical: bytes, $0, at: WallTime.current()) }.flatMap {
            $0.host == host ? $0 : nil
        }
    }

    /// Verifies the managers' records again if revocations or root certificates have changed, or if a record's certificate has
    /// expired. Also reloads this host's manager key.
    ///
    /// - Returns: whether the verified records or this host's key have changed.
    mutating func reverifyRecordsAndReloadOwnKey(_ placing: PlacementContext) -> Bool {
        guard let current = try? placing.trust.loadCurrentVerifier() else { return false }
        let before = records
        let certificate = own?.certificate
        let now = WallTime.current()
        let isNew = current != trust || records.values.contains { $0.certificate.notAfter <= now }
        trust = current
        if isNew {
            for (host, bytes) in heard { records[host] = decodeAndVerifyManagerRecord(bytes, of: host) }
        }
        own = loadOwnManagerSigningKey(
            placing.paths.withCurrentDomain, current, mayReuseCached: !isNew, at: now)
        return records != before || own?.certificate != certificate
    }

    private func loadOwnManagerSigningKey(
        _ paths: MeshPaths, _ trust: DeploymentOrderVerifier, mayReuseCached isKnown: Bool, at now: WallTime
    )
        -> ManagerSigningKey?
    {
        for directory in [paths.policyKeyDirectory, paths.policyDirectory] {
            guard
                let bytes = FileBytes.read(
                    directory + "/placement.cert", limit: Limits.certificateBytesMaximum + 1,
                    followsLink: false)
            else { continue }
            if isKnown, let own, own.certificate.encoded == bytes, now < own.certificate.notAfter {
                return own
            }
            guard let certificate = try? Certificate(canonical: bytes),
                let seed = FileBytes.read(directory + "/placement.key", limit: 32, followsLink: false),
                seed.count == 32,
                let key = ManagerSigningKey(SigningKeyPair(seed: seed), certificate, trust, at: now)
            else { continue }
            return key
        }
        return nil
    }
}

extension Limits {
    /// The maximum total size of the retained keys and alert settings that managers have published. The limit is needed because
    /// any host can write to the store in which they are published.
    static let managerRecordsBytesMaximum = 16 << 20
}
