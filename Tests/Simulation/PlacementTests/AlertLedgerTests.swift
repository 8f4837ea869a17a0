import Identity
import Orders
import Placement
import Primitives
import SeededInput
import Testing
import Workloads

@Suite("The ledger of alerts")
struct AlertLedgerTests {
    static let hook = AlertReceiver(.hook, "http://hook/s3cret")
    static let crash = AlertCondition(.restarting, "a/web", on: "c", "ended")

    /// Three managers, and the messages that the hook has taken.
    private struct World {
        var ledgers = ["a": AlertIncidentLog(), "b": AlertIncidentLog(), "c": AlertIncidentLog()]
        var sent: [String] = []
        var now = JournalTests.begin

        /// Runs the hosts of one partition for a while; they consider the others lost.
        mutating func run(
            _ part: [String], _ troubles: [AlertCondition] = [], reaching: Set<String> = ["a", "b", "c"]
        ) {
            for host in Array(repeating: part, count: 6).joined() {
                var view = AlertIncidentLog.DomainHealthSnapshot(host: host)
                view.managers = part
                for other in ledgers.keys.sorted() {
                    if part.contains(other) { view.living[other] = 1 } else { view.silent[other] = 1 }
                }
                view.troubles =
                    troubles + view.silent.keys.sorted().map { AlertCondition(.hostLost, on: $0, "") }
                var ledger = ledgers[host] ?? AlertIncidentLog()
                for other in part { ledger.merge(ledgers[other] ?? AlertIncidentLog()) }
                now = now + .seconds(1)
                ledger.updateIncidents(view, for: [hook], at: now)
                if let message = ledger.nextMessageToSend(to: hook, domainHealth: view) {
                    if reaching.contains(host) {
                        sent.append("\(host): \(message.title)")
                        ledger.recordDelivery(message)
                    } else {
                        ledger.recordFailedDelivery(message, view)
                    }
                }
                ledgers[host] = ledger
            }
        }
    }

    @Test("an alert and its resolution are each sent once, even if the sending host is lost and returns")
    func senderLost() {
        var world = World()
        world.run(["a", "b", "c"], [Self.crash])
        world.run(["b", "c"], [Self.crash])
        world.run(["b", "c"])
        world.run(["a", "b", "c"])
        #expect(
            world.sent == [
                "a: Alert: a/web is restarting", "b: Alert: host a is lost",
                "b: Resolved: a/web is restarting",
                "b: Resolved: host a is lost",
            ])
        #expect(world.ledgers.values.allSatisfy { $0.incidents.isEmpty })
    }

    @Test("messages wait for a hook that is down, and go by the host that reaches it")
    func hookDown() {
        var world = World()
        world.run(["a", "b", "c"], [Self.crash], reaching: [])
        world.run(["a", "b", "c"], reaching: [])
        world.run(["a", "b", "c"], reaching: ["c"])
        #expect(world.sent == ["c: Alert: a/web is restarting", "c: Resolved: a/web is restarting"])
    }

    @Test("a host that was cut off doesn't tell afterwards that the others were lost", arguments: ["a", "c"])
    func cut(_ alone: String) {
        var world = World()
        world.run(["a", "b", "c"])
        world.run([alone], reaching: [])
        world.run(["a", "b", "c"].filter { $0 != alone })
        world.run(["a", "b", "c"])
        #expect(
            world.sent.map { $0.dropFirst(3) } == [
                "Alert: host \(alone) is lost", "Resolved: host \(alone) is lost",
            ])
    }

    @Test("the ledger holds a limited number of incidents")
    func limit() {
        var (ledger, view) = (AlertIncidentLog(), AlertIncidentLog.DomainHealthSnapshot(host: "a"))
        view.troubles = (0...Limits.incidentsMaximum).map { AlertCondition(.failed, "a/w\($0)", on: "a", "") }
        ledger.updateIncidents(view, for: [Self.hook], at: JournalTests.begin)
        #expect(ledger.incidents.count == Limits.incidentsMaximum)
    }

    static func key(_ number: UInt8) -> SigningKeyPair {
        SigningKeyPair(seed: [UInt8](repeating: number, count: 32))
    }

    @Test("a record counts only where a manager's key has signed it")
    func records() throws {
        let root = Self.key(1)
        let key = Self.key(2)
        let now = JournalTests.begin
        let bundle = try IssuerKeyMaterial.makeLocalTrustBundle(rootKey: root, at: now)
        let trust = DeploymentOrderVerifier(bundle: bundle, revoked: [])
        func certificate(_ names: IdentityPattern, by root: SigningKeyPair) throws -> Certificate {
            try CertificateContents(
                operating: .placement, in: bundle.trustDomain, key: key.publicKey, names: [names], on: nil,
                at: now,
                for: .seconds(60), serial: 1
            ).signed(by: root)
        }
        #expect(ManagerSigningKey(key, try certificate(.meshOwn, by: root), trust, at: now) == nil)
        #expect(ManagerSigningKey(key, try certificate(.everything, by: Self.key(3)), trust, at: now) == nil)
        let manager = try #require(
            ManagerSigningKey(key, try certificate(.everything, by: root), trust, at: now))
        var settings = AlertSettings()
        settings.receivers = [Self.hook]
        var bytes = SignedAlertSettingsRecord.encodeSigned(
            by: manager, on: "a", revision: 1, settings, AlertIncidentLog(), for: [manager.seal.publicKey],
            seed: [UInt8](repeating: 4, count: 32))
        let record = try #require(SignedAlertSettingsRecord(canonical: bytes, trust, at: now))
        #expect(
            record.decrypt(with: manager.seal)?.settings == settings
                && record.decrypt(with: SealedDataDecryptionKey(of: root)) == nil)
        #expect(
            SignedAlertSettingsRecord(
                canonical: bytes, DeploymentOrderVerifier(bundle: bundle, revoked: [key.publicKey.keyID]),
                at: now)
                == nil)
        #expect(SignedAlertSettingsRecord(canonical: bytes, trust, at: now + .seconds(3_600)) == nil)
        bytes[30] ^= 1
        #expect(SignedAlertSettingsRecord(canonical: bytes, trust, at: now) == nil)
    }
}

@Suite struct HistoryMutationTests {
    private static let property: Mutations.Property = (
        "history-and-alerts",
        { bytes in
            if var page = HistoryJournalPage(canonical: bytes) {
                page.decryptEntryOutputs(with: SealedDataDecryptionKey(of: AlertLedgerTests.key(1)))
                var journal = HistoryJournal()
                for entry in page.entries { journal.add(entry) }
            }
            _ = AlertSettings(canonical: bytes)?.receivers.map(\.label)
            _ = (try? CBOR(canonical: bytes)).flatMap(HostAlertReport.init)
            guard var ledger = AlertStatus(canonical: bytes)?.ledger else { return }
            ledger.merge(ledger)
            ledger.updateIncidents(
                AlertIncidentLog.DomainHealthSnapshot(host: "a"), for: [AlertLedgerTests.hook],
                at: JournalTests.begin)
        }
    )

    @Test("no damage to a page of history, a report or a ledger ends its reader")
    func mutations() throws {
        var (status, settings, view) = (
            AlertStatus(), AlertSettings(), AlertIncidentLog.DomainHealthSnapshot(host: "a")
        )
        view.troubles = [AlertLedgerTests.crash]
        settings.receivers = [AlertLedgerTests.hook]
        status.ledger.updateIncidents(view, for: settings.receivers, at: JournalTests.begin)
        let page = HistoryJournalPage([JournalTests.entry("a/web", "ended", output: "why", after: 0)])
        let reader = SealedDataDecryptionKey(of: AlertLedgerTests.key(1)).publicKey
        let seeds = [
            page.encryptedForPublishing(by: 1, for: [reader], seed: reader.bytes).encoded(), status.encoded(),
            settings.encoded(),
            HostAlertReport(revision: 1, troubles: view.troubles).item.encoded(),
        ]
        try Mutations.check("history-and-alerts", of: [Self.property], from: seeds)
    }

    @Test("pauses grow after refusals and follow Retry-After, and stay short during an outage")
    func pauses() {
        func pause(_ failure: AlertDeliveryFailure, _ failures: UInt64, retryAfter: Int? = nil) -> Double {
            AlertDeliveryFailure.failureAndRetryDelay(
                exitCode: failure.exitCode(retryAfter: retryAfter), consecutiveFailures: failures
            )
            .pause
            .seconds
        }
        #expect([1, 5, 99].map { pause(.login, $0) } == [2, 32, 4_096] && pause(.unreachable, 99) == 5)
        #expect([1, 120, 128, 1 << 40].map { pause(.refused, 1, retryAfter: $0) } == [2, 128, 128, 4_096])
    }
}
