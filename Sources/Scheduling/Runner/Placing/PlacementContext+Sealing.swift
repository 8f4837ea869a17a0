// The state for encrypting (sealing) the deployment orders and host statuses that this host writes to the store that all hosts
// share. The same state is used to decrypt what this host reads from that store.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct DeploymentOrderEncryptionState {
    var sealing = DeploymentOrderEncryptor(seed: MultiRecipientEncryptor.randomSeed())
    /// The next time to check this host's keys, the trust settings, and which hosts run earlier releases.
    var nextCheckAt = MonotonicTime(nanoseconds: 0)
    /// For each host, the name patterns of the workloads that the host was invited to run, as far as they are known here. Used to
    /// find the hosts that can vote on where a workload runs, but can't hold its data.
    fileprivate(set) var invitations: [String: [IdentityPattern]] = [:]
    /// This host's keys by certificate path.
    fileprivate var keys: [String: DeploymentDecryptionKey] = [:]
    /// The certificates of the recipients for which this host's status was encrypted.
    fileprivate var readers: Set<Certificate> = []
}

extension PlacementContext {
    /// Dequeues the pending writes to the domain's store, and encrypts those that are deployment orders, where possible. An order
    /// stays queued until the store has been read, so that the order's recipients are known.
    func dequeueWritesEncryptingOrders() -> [(key: String, value: [UInt8])] {
        let isReached = store?.isConnected == true
        let updates =
            store?.takePendingWrites {
                isReached || DeploymentOrderEncryptor.workload(forStoreKey: $0) == nil
            }
            ?? []
        // Reload the keys before encrypting any deployment order, so that the order isn't encrypted for a host that was just removed.
        if updates.contains(where: { DeploymentOrderEncryptor.workload(forStoreKey: $0.key) != nil }) {
            reloadDecryptionKeys()
        }
        return updates.map { key, value in
            (
                key,
                DeploymentOrderEncryptor.workload(forStoreKey: key) == nil
                    ? value : seals.sealing.encryptDeploymentOrderIfPossible(value, under: key)
            )
        }
    }

    /// Decrypts an order from the shared store. Returns nil if the value should be ignored.
    func decryptDeploymentOrder(_ value: [UInt8], storeKey key: String) -> [UInt8]? {
        let name = DeploymentOrderEncryptor.workload(forStoreKey: key)
        guard let bytes = name == nil ? value : seals.sealing.decryptAndTrackStoreValue(value, under: key)
        else {
            return nil
        }
        guard bytes != self.encodedDeploymentOrder(forStoreKey: key),
            let new = PlacementOrder(accepted: bytes),
            new.spec?.isOutline == true
        else { return bytes }
        guard let name, name == new.spec?.workload else { return nil }
        guard mayReadDeploymentOrders(of: name) else { return bytes }
        // Prefer this host's complete copy of the same deployment order to the redacted copy from the store. Any host can reduce
        // a stored order to its redacted copy by stripping the encrypted part.
        let whole = [key, new.key, PlacementOrder.formerPrefix + new.key].compactMap(
            self.encodedDeploymentOrder
        ).first {
            let known = PlacementOrder(accepted: $0)
            return known?.issuedAt == new.issuedAt && known?.spec?.isOutline == false
        }
        return whole ?? bytes
    }

    private func mayReadDeploymentOrders(of name: WorkloadName) -> Bool {
        names.contains { $0.matches(name) } || seals.sealing.hasKeyForDeploymentOrders(of: name)
    }

    /// Returns whether this host has just received the shared store, and still waits for other hosts to encrypt deployment orders
    /// for its keys.
    func isAwaitingDecryptableOrders(at now: MonotonicTime) -> Bool {
        guard let syncedAt = store?.syncedAt, now < syncedAt + Limits.keyWaitDuration else { return false }
        return orders.values.contains {
            $0.order.spec.map { $0.isOutline && mayReadDeploymentOrders(of: $0.workload) } == true
        }
    }

    var sealedStatus: [UInt8] {
        seals.sealing.encodeEncryptingPrivateTexts(placer.hostStatus) { volume in
            works.values.filter { $0.volumes.contains(volume) }.map(\.workload).min()
        }
    }

    /// Adds a refusal to a host's `status` for each workload whose encrypted deployment order that host can't read, and returns
    /// the result. A host of an earlier release doesn't report these refusals itself.
    func addingRefusalsForUndecryptableOrders(to status: HostStatus) -> HostStatus {
        var status = status
        for work in works.values
        where facts.earlier.isLockedOutByEncryption(host: status.host, workload: work.workload) {
            status.refusals[work.workload] = HostStatus.WorkloadRefusal(
                version: work.version,
                reason: "the host's mesh version cannot read sealed orders (run mesh upgrade --local there)")
        }
        return status
    }

    // MARK: Refreshing keys

    func refreshEncryptionKeysAndRecipients(at now: MonotonicTime) {
        guard store != nil else { return }
        if seals.nextCheckAt <= now {
            seals.nextCheckAt = now + Limits.heartbeatInterval / 2
            reloadDecryptionKeys()
            refreshHostsNeedingPlainText(at: now)
            for (key, value) in seals.sealing.takeUnpublishedOwnKeyRecords() {
                store?.enqueueWrite(key, value)
            }
            if case let readers = seals.sealing.readerKeys, readers != seals.readers {
                seals.readers = readers
                // The keys to encrypt for have changed. Resend this host's status only if the status has encrypted parts, because
                // otherwise every host would resend its status each time a host joins.
                if sealedStatus != placer.hostStatus.encoded() { placer.incrementStatusSequenceNumber() }
                isOutdated = true
            }
        }
        let keys = seals.sealing.takeStoreKeysDueForReencryption(
            localOrder: encodedDeploymentOrder, hostGoesFirst: { $0 < host && placer.isAlive($0, at: now) },
            at: now)
        for key in keys {
            if let bytes = encodedDeploymentOrder(forStoreKey: key) { store?.enqueueWrite(key, bytes) }
        }
    }

    /// Loads the private keys with which this host decrypts deployment orders. A key that is already loaded is read again only if
    /// its certificate has changed.
    func reloadDecryptionKeys() {
        guard let trust = try? trust.loadCurrentVerifier() else { return }
        let paths = paths.withCurrentDomain
        var files = [(certificate: paths.issuerCertificateFile, key: paths.issuerKeyFile)]
        for directory in Set([paths.policyKeyDirectory, paths.policyDirectory]).sorted() {
            files.append((directory + "/placement.cert", directory + "/placement.key"))
        }
        for file in files {
            let bytes = FileBytes.read(
                file.certificate, limit: Limits.certificateBytesMaximum + 1, followsLink: false)
            guard bytes != seals.keys[file.certificate]?.certificate.encoded else { continue }
            seals.keys[file.certificate] = nil
            guard let certificate = bytes.flatMap({ try? Certificate(canonical: $0) }),
                let seed = FileBytes.read(file.key, limit: 32, followsLink: false), seed.count == 32
            else { continue }
            seals.keys[file.certificate] = DeploymentDecryptionKey(SigningKeyPair(seed: seed), certificate)
            guard certificate.kind == .issuer, certificate.contents.names != names else { continue }
            names = certificate.contents.names
            isOutdated = true
            store?.nextCheckAt = MonotonicTime.current()
        }
        seals.sealing.updateKeysAndTrust(
            files.compactMap { seals.keys[$0.certificate] }, trust, at: WallTime.current())
    }

    private func refreshHostsNeedingPlainText(at now: MonotonicTime) {
        let others = placer.otherHostStatuses.filter(\.isOfEarlierRelease).map {
            (hostStatus: $0, isAlive: reports.beating.contains($0.host) && placer.isAlive($0.host, at: now))
        }
        var earlier = HostsWithoutOrderEncryption()
        if !others.isEmpty || !leases.all.isEmpty {
            let file = FileBytes.read(
                paths.withCurrentDomain.knownHostsFile, limit: Limits.hostsFileBytesMaximum,
                followsLink: false)
            let known = file.flatMap { try? KnownHosts(canonical: $0) }
            seals.invitations = (known?.hosts ?? [:]).mapValues(\.names).filter { !$0.value.isEmpty }
            if !others.isEmpty {
                earlier = HostsWithoutOrderEncryption(others, known: known?.hosts ?? [:], own: host)
            }
        }
        guard earlier != facts.earlier else { return }
        (facts.earlier, seals.sealing.earlier, isOutdated) = (earlier, earlier, true)
    }
}

extension MultiRecipientEncryptor {
    static func randomSeed() -> [UInt8] { (0..<32).map { _ in UInt8.random(in: 0...255) } }
}

extension Limits {
    /// After first receiving the shared store, a host waits up to this long for other hosts to encrypt deployment orders for it.
    /// Meanwhile the host doesn't give the `mesh` command its list of hosts.
    static let keyWaitDuration = MonotonicTime.Duration.seconds(3)
}
