// Encrypts and decrypts deployment orders as they pass between a host and the domain's shared store, which every host has.
//
// Theory of operation
//
//     [ outline with its signature, certificate, seal ]     the first two are empty if no operator key was available
//
//   The seal is the whole signed deployment order, encrypted. A host that can decrypt the seal (a reader) applies and stores the
//   order, as if it had arrived in plain text. Other hosts apply the outline (`WorkloadSpec.unencryptedOutline`), a redacted spec
//   that suffices to place the workload and open its ports.
//
//   The seal contains the signature, so any reader can repair a store entry without changing the deployment order. The reader
//   encrypts the order again for a host that has joined, or writes it in plain text for a host of an earlier release. Readers
//   compare the store's entries with the public keys that they know, and take turns to repair them, sorted by host name. Usually
//   the first reader has repaired an entry before the second reader's turn.

import Identity
import Orders
import Primitives
import Workloads

package struct DeploymentOrderEncryptor {
    /// Describes the latest deployment order under one key of the hosts' shared store: when the order was issued, and how it is
    /// encrypted.
    private struct StoredOrderEncryptionState {
        /// The time at which the stored deployment order was issued. If the order can't be decrypted, the time comes from its
        /// unencrypted, redacted copy.
        var issuedAt: WallTime?
        /// The hashes of the keys to which the order is encrypted, or nil if it is in plain text.
        var hints: Set<[UInt8]>?
        var isReadable = true
        /// The version and encoding of the order's unencrypted, redacted copy. Nil unless that copy has been verified.
        var outline: (version: UInt64, parts: [CBOR])?
    }

    package var earlier = HostsWithoutOrderEncryption() {
        didSet { if earlier != oldValue { isOutdated = true } }
    }
    /// The time of the next scheduled check for orders to encrypt again. `takeStoreKeysDueForReencryption` must be called then,
    /// even if nothing has changed.
    package private(set) var next: MonotonicTime?

    private let sealer: MultiRecipientEncryptor
    private var own: [DeploymentDecryptionKey] = []
    /// The keys in `own` with which this host can also sign deployment orders. These are the operator keys that the domain trusts.
    private var signers: [DeploymentDecryptionKey] = []
    private var readers = DeploymentReaderRegistry()
    private var trust: DeploymentOrderVerifier?
    private var stored: [String: StoredOrderEncryptionState] = [:]
    private var records: [String: [UInt8]] = [:]
    /// Both dictionaries are keyed like the shared store. `turns` has the time at which it is this host's turn to rewrite an
    /// entry. `pauses` has the earliest time at which this host may rewrite the same entry again.
    private var turns: [String: MonotonicTime] = [:]
    private var pauses: [String: MonotonicTime] = [:]
    /// The keys of the shared store's entries that may need to be encrypted again. While `isOutdated` is set, all entries are
    /// checked instead.
    private var doubts: Set<String> = []
    private var isOutdated = false

    /// Initializes the encryptor with `seed`, which is 32 random bytes.
    package init(seed: [UInt8]) { sealer = MultiRecipientEncryptor(seed: seed) }

    /// Returns the workload whose current or previous order is stored under `key`, or nil for any other key.
    package static func workload(forStoreKey key: String) -> WorkloadName? {
        let parts = key.dropping(prefix: PlacementOrder.formerPrefix).split(separator: "/")
        guard parts.count == 3, parts[0] == PlacementOrder.keyPrefix + "run" else { return nil }
        return try? WorkloadName(namespace: String(parts[1]), name: String(parts[2]))
    }

    /// Discards the cached view of the store, because the whole store is about to be read again.
    package mutating func clearCachedSharedStoreState() {
        stored = [:]
        records = [:]
        turns = [:]
    }

    // MARK: Keys that may decrypt orders

    package func hasKeyForDeploymentOrders(of name: WorkloadName) -> Bool {
        own.contains { $0.certificate.coversWorkload(name) }
    }

    /// The certificates of all verified public keys to which deployment orders are encrypted. This set changes whenever any
    /// workload's orders gain or lose a recipient key.
    package var readerKeys: Set<Certificate> { Set(readers.readers.values.map(\.certificate)) }

    /// Sets this host's decryption keys, and the domain's current root certificates and revocations. The first of `keys` belongs
    /// to this host's certificate authority (issuer).
    package mutating func updateKeysAndTrust(
        _ keys: [DeploymentDecryptionKey], _ trust: DeploymentOrderVerifier, at now: WallTime
    ) {
        let isNew = trust != self.trust
        let before = readers.readers
        readers.reverifyReaderRecordsIfNeeded(using: trust, hasTrustChanged: isNew, at: now)
        if isNew || keys.map(\.certificate) != own.map(\.certificate) {
            own = keys
            self.trust = trust
            isOutdated = true
            signers = keys.filter { $0.signer != nil && trust.trustsCertificate($0.certificate, at: now) }
            for key in publishedKeys {
                readers.receiveReaderRecord(
                    key.record, storeKey: DeploymentReaderRegistry.storeKey(for: key.certificate),
                    verifier: trust, at: now)
            }
            for (key, entry) in stored {
                guard let outline = entry.outline,
                    trust.isSigningKeyRevoked(ofOrder: CBOR.array(outline.parts).encoded())
                else { continue }
                stored[key]?.outline = nil
            }
        }
        if readers.readers != before { isOutdated = true }
    }

    /// The decryption keys whose public halves this host publishes in the shared store. If this host's certificate authority
    /// (issuer) covers all workloads, only that authority's key is published.
    private var publishedKeys: [DeploymentDecryptionKey] {
        own.first?.certificate.contents.names.contains(.everything) == true ? [own[0]] : own
    }

    package mutating func receiveReaderKeyRecord(_ bytes: [UInt8], under key: String, at now: WallTime) {
        if own.contains(where: { DeploymentReaderRegistry.storeKey(for: $0.certificate) == key }) {
            records[key] = bytes
        }
        if let trust { readers.receiveReaderRecord(bytes, storeKey: key, verifier: trust, at: now) }
        isOutdated = true
    }

    /// Returns the entries that publish this host's signed public keys, if the shared store lacks them. Marks the returned
    /// entries as written.
    package mutating func takeUnpublishedOwnKeyRecords() -> [(key: String, value: [UInt8])] {
        publishedKeys.compactMap { own in
            let key = DeploymentReaderRegistry.storeKey(for: own.certificate)
            return records.updateValue(own.record, forKey: key) == own.record ? nil : (key, own.record)
        }
    }

    /// Encrypts `content` for the keys that may read the deployment orders of `name`. If `name` is nil, encrypts for the keys
    /// that may read all orders.
    func encryptForAuthorizedHosts(_ content: [UInt8], of name: WorkloadName?) -> [UInt8] {
        sealer.seal(content, for: readers.authorizedReaders(for: name).map(\.key))
    }

    func decryptWithAnyLocalKey(_ seal: [UInt8]) -> [UInt8]? {
        own.lazy.compactMap { $0.seal.decrypt(seal) }.first
    }

    // MARK: Orders

    /// Decrypts a value from the shared store. Returns the bytes that this host should verify: the decrypted deployment order if
    /// possible, and otherwise the value itself.
    ///
    /// - Returns: nil if the value is encrypted only for other hosts, and includes no unencrypted, redacted copy of the order.
    package mutating func decryptAndTrackStoreValue(_ value: [UInt8], under key: String) -> [UInt8]? {
        markStoreKeyForEncryptionCheck(key)
        guard let fields = try? CBORFields(array: CBOR(canonical: value)), let seal = fields[2]?.asBytes
        else {
            stored[key] = PlacementOrder(accepted: value).flatMap { order in
                order.spec?.isOutline == false ? StoredOrderEncryptionState(issuedAt: order.issuedAt) : nil
            }
            return value
        }
        let bytes = decryptWithAnyLocalKey(seal)
        let order = bytes.flatMap { PlacementOrder(accepted: $0) }
        let outline = try? trust?.decodeAndVerifyOrder(value)
        var entry = StoredOrderEncryptionState(
            issuedAt: (order ?? outline)?.issuedAt, hints: SealedDataDecryptionKey.readerKeyHashes(in: seal),
            isReadable: bytes != nil)
        if let outline, outline.key == (order ?? outline).key, outline.issuedAt == entry.issuedAt {
            entry.outline = (outline.version, Array(fields.elements[..<2]))
        }
        // Don't remember the entry's encryption state if its deployment order decrypts but can't be decoded. Such an order is
        // from a later release, so leave it to the hosts that understand it.
        stored[key] = bytes != nil && order == nil ? nil : entry
        return bytes ?? (fields[0] == .bytes([]) ? nil : value)
    }

    /// Returns the bytes to write to the shared store for a deployment order. The order is encrypted, unless it lacks the
    /// workload's full config, is for one of mesh's internal workloads, or must be readable by a host of an earlier release.
    package mutating func encryptDeploymentOrderIfPossible(_ bytes: [UInt8], under key: String) -> [UInt8] {
        guard let order = PlacementOrder(accepted: bytes), let spec = order.spec, !spec.isOutline,
            !earlier.mustWriteOrdersUnencrypted(of: spec.workload)
        else { return bytes }
        var parts: [CBOR]?
        if let own = redactedOrderSigningKey(for: order, encoded: bytes), let signer = own.signer {
            let outline = order.outline.signed(by: signer, certificate: own.certificate)
            parts = try? CBOR(canonical: outline).asArray
        } else {
            parts =
                cachedRedactedOrderEncoding(of: order, under: order.key)
                ?? cachedRedactedOrderEncoding(of: order, under: PlacementOrder.formerPrefix + order.key)
        }
        return CBOR.array(
            (parts ?? [.bytes([]), .bytes([])]) + [
                .bytes(encryptForAuthorizedHosts(bytes, of: spec.workload))
            ]
        )
        .encoded()
    }

    private func cachedRedactedOrderEncoding(of order: PlacementOrder, under key: String) -> [CBOR]? {
        guard let entry = stored[key], entry.issuedAt == order.issuedAt, let outline = entry.outline,
            outline.version == order.version
        else { return nil }
        return outline.parts
    }

    /// Returns a key of this host that can sign the unencrypted, redacted copy of the deployment order. Returns nil if this host
    /// has no such key, or if the key that signed the full order was revoked.
    private func redactedOrderSigningKey(for order: PlacementOrder, encoded bytes: [UInt8])
        -> DeploymentDecryptionKey?
    {
        guard let name = order.spec?.workload, trust?.isSigningKeyRevoked(ofOrder: bytes) == false else {
            return nil
        }
        return signers.first {
            $0.certificate.coversWorkload(name) && order.issuedAt < $0.certificate.notAfter
        }
    }

    // MARK: Repairing stored orders

    /// Schedules a check of whether the shared store's entry for `key` must be encrypted again. Call this when this host's
    /// deployment order for that key changes.
    package mutating func markStoreKeyForEncryptionCheck(_ key: String) { doubts.insert(key) }

    /// Returns the store keys whose deployment orders this host must now write to the shared store again.
    ///
    /// - Parameters:
    ///   - held: returns this host's copy of the deployment order for a store key.
    ///   - precedes: returns whether the given host is alive and gets its turn to rewrite before this host.
    package mutating func takeStoreKeysDueForReencryption(
        localOrder held: (String) -> [UInt8]?, hostGoesFirst precedes: (String) -> Bool, at now: MonotonicTime
    ) -> [String] {
        guard isOutdated || !doubts.isEmpty || next.map({ $0 <= now }) == true else { return [] }
        var (due, waiting): ([String], [String: MonotonicTime]) = ([], [:])
        pauses = pauses.filter { $0.value > now }
        for key in doubts.union(isOutdated ? Array(stored.keys) : Array(turns.keys)) {
            guard let entry = stored[key], let name = DeploymentOrderEncryptor.workload(forStoreKey: key),
                hasKeyForDeploymentOrders(of: name),
                needsEncryptionRepair(entry, of: name, localOrder: held(key))
            else { continue }
            let before = readers.authorizedReaders(for: name).count { reader in
                guard case .host(let host)? = reader.certificate.subject else { return false }
                return entry.hints?.contains(reader.hint) != false && precedes(host)
            }
            let turn =
                turns[key] ?? max(now + Limits.sealTurnDuration * UInt64(min(before, 10)), pauses[key] ?? now)
            if turn <= now {
                due.append(key)
                pauses[key] = now + Limits.sealPauseDuration
            }
            waiting[key] = turn <= now ? pauses[key] : turn
        }
        (turns, next, doubts, isOutdated) = (waiting, waiting.values.min(), [], false)
        return due.sorted()
    }

    private func needsEncryptionRepair(
        _ entry: StoredOrderEncryptionState, of name: WorkloadName, localOrder held: [UInt8]?
    ) -> Bool {
        var isWrong = !earlier.mustLeaveOrdersUnencrypted(of: name)
        if let hints = entry.hints {
            isWrong =
                !entry.isReadable || earlier.mustWriteOrdersUnencrypted(of: name)
                || readers.authorizedReaders(for: name).contains { !hints.contains($0.hint) }
        }
        // Rewrite the shared store's entry only if it holds the same deployment order as this host's copy. If the two orders
        // differ, `DeploymentOrderConflictResolver` handles the conflict.
        guard isWrong || entry.hints != nil && entry.outline == nil, let held,
            let order = PlacementOrder(accepted: held), order.spec?.isOutline == false,
            entry.issuedAt ?? order.issuedAt == order.issuedAt
        else { return false }
        return isWrong || redactedOrderSigningKey(for: order, encoded: held) != nil
    }
}

extension Limits {
    /// Hosts take turns to rewrite a stored deployment order that must be encrypted again, for example for a new host. This is
    /// the interval between two hosts' turns.
    static let sealTurnDuration = MonotonicTime.Duration.milliseconds(300)
    /// The minimum interval between two rewrites of one store key by one host. This limits rewrites while hosts disagree about
    /// who may read the order.
    static let sealPauseDuration = MonotonicTime.Duration.seconds(1)
}
