import Identity
import Orders
import Placement
import Primitives
import SeededInput
import SidecarProtocol
import Testing
import Workloads

/// Hosts that share one store, and all hear each other.
private struct SealedDomain {
    static let name = try! WorkloadName(namespace: "default", name: "db")
    static let key = PlacementOrder.storeKey(of: name)
    static let start = MonotonicTime(nanoseconds: 1)

    let root = SealedDomain.pair(1)
    let bundle: TrustBundle
    var revoked: Set<[UInt8]> = []
    var hosts: [String: DeploymentOrderEncryptor] = [:]
    var records: [(key: String, value: [UInt8])] = []
    var trust: DeploymentOrderVerifier { DeploymentOrderVerifier(bundle: bundle, revoked: revoked) }

    /// With the manager a, and b and g, which may run `default/*` and `guest/*`.
    init() throws {
        bundle = try IssuerKeyMaterial.makeLocalTrustBundle(rootKey: root, at: JournalTests.begin)
        try join("a", "*/*", operates: true)
        try join("b", "default/*")
        try join("g", "guest/*")
    }

    static func pair(_ seed: UInt8) -> SigningKeyPair {
        SigningKeyPair(seed: [UInt8](repeating: seed, count: 32))
    }
    static func pair(of host: String) -> SigningKeyPair { pair(Array(host.utf8)[0]) }
    static func pattern(_ text: String) throws -> IdentityPattern {
        try IdentityPattern(parsing: text, namespace: "default", trustDomain: nil)
    }

    func operatorCertificate() throws -> Certificate {
        try CertificateContents(
            operating: .placement, in: bundle.trustDomain, key: Self.pair(2).publicKey, names: [.everything],
            on: nil,
            at: JournalTests.begin, for: .seconds(600), serial: 1
        ).signed(by: root)
    }

    func keys(_ host: String, _ names: String, by signer: SigningKeyPair? = nil) throws
        -> [DeploymentDecryptionKey]
    {
        let pair = Self.pair(of: host)
        let entry = HostRegistry.RegisteredHost(
            name: host, key: pair.publicKey, names: [try Self.pattern(names)], joined: JournalTests.begin)
        let issuer = try entry.makeIssuerCertificate(
            trustDomain: bundle.trustDomain, signedBy: signer ?? root, at: JournalTests.begin, serial: 1)
        return [try #require(DeploymentDecryptionKey(pair, issuer))]
    }

    mutating func join(
        _ host: String, _ names: String, operates: Bool = false, by signer: SigningKeyPair? = nil
    ) throws {
        var own = try keys(host, names, by: signer)
        if operates {
            own.append(try #require(DeploymentDecryptionKey(Self.pair(2), try operatorCertificate())))
        }
        var sealing = hosts[host] ?? DeploymentOrderEncryptor(seed: Self.pair(of: host).publicKey.bytes)
        sealing.updateKeysAndTrust(own, trust, at: JournalTests.begin)
        records += sealing.takeUnpublishedOwnKeyRecords()
        hosts[host] = sealing
        for name in hosts.keys {
            for (key, value) in records {
                hosts[name]?.receiveReaderKeyRecord(value, under: key, at: JournalTests.begin)
            }
        }
    }

    /// An order with "hunter2" wherever a secret can stand.
    func order() throws -> [UInt8] {
        let secret = "hunter2"
        var spec = WorkloadSpec(
            workload: Self.name, configuration: Array(secret.utf8), source: "db.yaml", directory: secret)
        spec.environment = [secret]
        spec.inheritedEnvironment = [secret]
        spec.labels = [secret]
        spec.compiled = Array(secret.utf8)
        spec.programs = [secret]
        spec.paths = [secret]
        spec.files = [EmbeddedFile(name: "key", mode: 0o400, user: 0, group: 0, content: Array(secret.utf8))]
        var (site, backup) = (try WebsiteConfiguration(parsing: "db.example.com"), BackupSettings())
        site.contents["key"] = secret
        backup.repository = "host:g"
        backup.password = secret
        backup.before = secret
        spec.placement.sites = [site]
        spec.placement.data.backup = backup
        spec.placement.count = .number(3)
        return PlacementOrder(
            domain: bundle.id, issuedAt: JournalTests.begin, subject: .run(spec, isStopped: false, turn: 2)
        ).signed(by: Self.pair(2), certificate: try operatorCertificate())
    }

    /// - Returns: the store's value, and what each host makes of it.
    @discardableResult
    mutating func write(_ order: [UInt8], on host: String) throws -> (value: [UInt8], read: [String: [UInt8]])
    {
        let sealed = hosts[host]?.encryptDeploymentOrderIfPossible(order, under: Self.key)
        let value = try #require(sealed)
        var read: [String: [UInt8]] = [:]
        for name in hosts.keys { read[name] = hosts[name]?.decryptAndTrackStoreValue(value, under: Self.key) }
        return (value, read)
    }

    /// The hosts that rewrite the order after `duration`.
    mutating func repairers(_ order: [UInt8], after duration: MonotonicTime.Duration = .seconds(0))
        -> [String]
    {
        let living = Set(hosts.keys)
        return living.sorted().filter { host in
            hosts[host]?.takeStoreKeysDueForReencryption(
                localOrder: { _ in order }, hostGoesFirst: { $0 < host && living.contains($0) },
                at: Self.start + duration)
                == [Self.key]
        }
    }
}

extension [UInt8] {
    fileprivate var hasSecret: Bool { firstRange(of: Array("hunter2".utf8)) != nil }
}

@Suite("Sealed orders") struct OrderSealingTests {
    @Test("an order opens on the hosts that may run it, and others get an outline of the same version")
    func readers() throws {
        var domain = try SealedDomain()
        try domain.join("x", "*/*", by: SealedDomain.pair(9))
        let order = try domain.order()
        let (value, read) = try domain.write(order, on: "a")
        #expect(order.hasSecret && !value.hasSecret)
        #expect(read == ["a": order, "b": order, "g": value, "x": value])
        let whole = try domain.trust.decodeAndVerifyOrder(order)
        let outline = try domain.trust.decodeAndVerifyOrder(value)
        #expect(outline.version == whole.version && outline.spec?.isOutline == true)
        #expect(
            outline.spec?.placement.count == .number(3) && outline.spec?.placement.data.backup?.host == "g")
        #expect(domain.repairers(order).isEmpty)
    }

    @Test("a removed host reads no further order, and a host with new rights reads the standing ones")
    func rights() throws {
        var domain = try SealedDomain()
        let order = try domain.order()
        try domain.write(order, on: "a")
        try domain.join("g", "default/*")
        #expect(domain.repairers(order) == ["a"])
        domain.revoked = [SealedDomain.pair(of: "b").publicKey.keyID]
        try domain.join("a", "*/*", operates: true)
        let (value, read) = try domain.write(order, on: "a")
        #expect(read == ["a": order, "b": value, "g": order])
    }

    @Test("readers seal for a new host in turn, also without an operator's key, and keep the outline")
    func joining() throws {
        var domain = try SealedDomain()
        let order = try domain.order()
        try domain.write(order, on: "a")
        try domain.join("c", "default/db")
        #expect(domain.repairers(order) == ["a"])
        domain.hosts["a"] = nil
        #expect(domain.repairers(order, after: .milliseconds(300)) == ["b"])
        let (value, read) = try domain.write(order, on: "b")
        #expect(read == ["b": order, "c": order, "g": value])
        #expect(try domain.trust.decodeAndVerifyOrder(value).spec?.isOutline == true)
        #expect(domain.repairers(order, after: .seconds(5)).isEmpty)
    }

    @Test("a seal without an outline gets one from a host with an operator's key")
    func outline() throws {
        var domain = try SealedDomain()
        let order = try domain.order()
        #expect(try domain.write(order, on: "b").read == ["a": order, "b": order])
        #expect(domain.repairers(order) == ["a"])
    }

    @Test(
        "an order is stored in plain text only for a live host of an earlier release that may run the workload"
    )
    func earlier() throws {
        func isPlain(_ names: String, readsSealed: Bool = false, isAlive: Bool = true) throws -> Bool {
            var known = KnownHost(name: "o", issuerKeyID: [], at: JournalTests.begin)
            known.names = [try SealedDomain.pattern(names), .meshOwn]
            known.readsSealedOrders = readsSealed
            var domain = try SealedDomain()
            let statuses = ["o", "made-up"].map {
                (hostStatus: HostStatus(host: $0, begun: 1), isAlive: isAlive)
            }
            domain.hosts["a"]?.earlier = HostsWithoutOrderEncryption(statuses, known: ["o": known], own: "a")
            return try domain.write(try domain.order(), on: "a").value.hasSecret
        }
        #expect(try isPlain("default/*"))
        #expect(try !isPlain("guest/*"))
        #expect(try !isPlain("*/*", readsSealed: true))
        #expect(try !isPlain("*/*", isAlive: false))
    }

    @Test("a program's last output in a host's status open for the readers of its order alone")
    func statuses() throws {
        let domain = try SealedDomain()
        var status = HostStatus(host: "b", begun: 1)
        status.refusals[SealedDomain.name] = HostStatus.WorkloadRefusal(
            version: 1, reason: "hunter2", kind: .failing)
        status.setbacks = [DeploymentProblemReport(SealedDomain.name, version: 1, .ended("hunter2"))]
        var record = VolumeRecord(volumes: ["default/data"], epoch: 1)
        record.backups.trouble = "rest:https://ann:hunter2@example.com"
        status.details.volumeRecords = [record]
        status.details.copiesVolumes = true
        let bytes = try #require(domain.hosts["b"]).encodeEncryptingPrivateTexts(status) { _ in
            SealedDomain.name
        }
        #expect(!bytes.hasSecret && domain.hosts["a"]?.decodeSealedStatus(bytes) == status)
        let seen = try #require(domain.hosts["g"]?.decodeSealedStatus(bytes))
        #expect(!seen.encoded().hasSecret && seen.refusals[SealedDomain.name]?.kind == .failing)
    }

    @Test("a salt changes the version, and is found again")
    func salt() {
        let plain = WorkloadSpec(
            workload: SealedDomain.name, configuration: Array("mesh: 1\n".utf8), source: "", directory: "/")
        var salted = plain
        salted.appendSaltToConfiguration([UInt8](repeating: 7, count: 16))
        #expect(plain.saltLine.isEmpty && salted.configuration == plain.configuration + salted.saltLine)
        #expect(salted.versionHash(restartCount: 0) != plain.versionHash(restartCount: 0))
    }
}

@Suite struct SealMutationTests {
    @Test("no damage to a sealed order, a sealed status or a reader's record ends its reader")
    func mutations() throws {
        var domain = try SealedDomain()
        var status = HostStatus(host: "b", begun: 1)
        status.setbacks = [DeploymentProblemReport(SealedDomain.name, version: 1, .ended("why"))]
        let keys = try domain.keys("b", "default/*")
        let trust = domain.trust
        let record = domain.records[0]
        let seeds: [[UInt8]] = [
            try domain.write(try domain.order(), on: "a").value, record.value,
            try #require(domain.hosts["a"]).encodeEncryptingPrivateTexts(status) { _ in nil },
        ]
        let property: Mutations.Property = (
            "sealed-orders",
            { bytes in
                var sealing = DeploymentOrderEncryptor(seed: [UInt8](repeating: 1, count: 32))
                sealing.updateKeysAndTrust(keys, trust, at: JournalTests.begin)
                sealing.receiveReaderKeyRecord(bytes, under: record.key, at: JournalTests.begin)
                _ = (
                    sealing.decryptAndTrackStoreValue(bytes, under: SealedDomain.key),
                    sealing.decodeSealedStatus(bytes)
                )
                _ = sealing.takeStoreKeysDueForReencryption(
                    localOrder: { _ in bytes }, hostGoesFirst: { _ in false }, at: SealedDomain.start)
            }
        )
        try Mutations.check("sealed-orders", of: [property], from: seeds)
    }
}
