// The runner's protocol, and the contents of the domain's store: orders, host statuses, leases, alerts and history.

import Orders
import Primitives

@testable import Identity
@testable import Placement
@testable import SidecarProtocol
@testable import Workloads

extension Fixtures {
    var trust: DeploymentOrderVerifier { DeploymentOrderVerifier(bundle: bundle, revoked: []) }

    /// With a single reader, since the order of several is arbitrary.
    var sealing: DeploymentOrderEncryptor {
        with(DeploymentOrderEncryptor(seed: filled(1))) {
            $0.updateKeysAndTrust([DeploymentDecryptionKey(operatorKey, placement)!], trust, at: time)
        }
    }

    var rows: [ManagedWorkload] {
        let row = ManagedWorkload(
            workload: web, source: "shop.yaml", state: .running, process: 1, duration: .seconds(2),
            restarts: 3,
            lastEnd: "exit 1")
        return bareAndFull(row) {
            $0.health = .init(state: .unhealthy, reason: "slow")
            $0.number = 4
            $0.isPlaced = true
            $0.nextRun = later
            $0.isUnready = true
            $0.scale = "busy"
        }
    }

    var volumeRecords: [VolumeRecord] {
        bareAndFull(VolumeRecord(volumes: ["data"], epoch: 1)) {
            $0.source = "a"
            $0.time = 2
            $0.bytes = 3
            $0.workloads = ["shop/db"]
            $0.trouble = "full"
            $0.backups.time = 4
            $0.backups.trialTime = 5
            $0.backups.foundTime = 6
            $0.backups.startTime = 7
            $0.backups.location = "/backups"
            $0.backups.repository = "ab12"
            $0.backups.isMade = true
            $0.backups.trouble = "locked"
            $0.sourceClock = 8
            $0.ownClock = 9
            $0.takeover = .init(source: "b", time: 10, copyAge: 11)
        }
    }
}

extension Samples {
    mutating func addRunner() throws {
        let given = given
        let requests: [RunnerRequest] = [
            .list, .keep([1], restarts: true), .forget(given.web), .restart(Slot(given.web, 2)), .takePart,
            .place([1]), .order(given.web), .formerOrder(given.web), .orderAfter("key"), .placeFormer([1]),
            .hosts, .placed, .own(.order(given.web)), .relay, .told(key: "key", value: [1]),
        ]
        try add("runner-request", requests)
        try add("watch-request", [RunnerRequest.watch(after: 1)])
        try add("watch-answer", [RunnerResponse.revision(2)])
        try add("batch-request", [RunnerRequest.stage([1], expecting: 2), .stageFormer([1]), .commit])
        try add("batch-answer", [RunnerResponse.outdated("key")])
        let works = try bareAndFull(DeployedWorkloadList.PlacedWorkload(given.web)) {
            $0.source = "shop.yaml"
            $0.version = 1
            $0.placement = try given.placementSettings()[2]
            $0.needs = given.needs
            $0.volumes = ["data"]
        }
        let lists = bareAndFull(DeployedWorkloadList()) {
            $0.host = "a"
            $0.works = works
            $0.isHeard = true
            $0.formerHosts = [[1]]
        }
        let answers: [RunnerResponse] = [
            .list(given.rows), .done, .refused("what", fix: "fix"), .order(nil), .order([1]),
            .hosts([HostStatusWithLiveness(hostStatus: [1], isAlive: true)]), .placed(lists[0]),
            .placed(lists[1]),
            .tell(key: "key", value: [1]),
        ]
        try add("runner-answer", answers)
        try add(
            "silent-host",
            [RunnerResponse.hosts([HostStatusWithLiveness(hostStatus: [1], isAlive: false, silence: 7)])])
    }

    mutating func addOrders() throws {
        let given = given
        let subjects: [PlacementOrder.DeploymentAction] = [
            .run(try given.specs()[0], isStopped: true, turn: 2), .remove(given.web),
            .host("a", duty: "drained", labels: ["disk": "ssd"]),
        ]
        try add(
            "plain-order", subjects.map { PlacementOrder(domain: nil, issuedAt: given.time, subject: $0) },
            write: { $0.encodedUnsigned() }, read: PlacementOrder.init(accepted:))
        let orders = subjects.map {
            PlacementOrder(domain: given.bundle.id, issuedAt: given.time, subject: $0)
        }
        let first = with(orders[0]) { $0.origin = .init(host: "a", after: nil) }
        let second = try with(first) {
            $0.subject = .run(try given.specs()[1], isStopped: false, turn: 3)
            $0.origin = .init(host: "b", after: first)
            $0.isPause = true
        }
        func signed(_ order: PlacementOrder) -> [UInt8] {
            order.signed(by: given.operatorKey, certificate: given.placement)
        }
        try add(
            "signed-order", orders + [first, second], write: signed, read: given.trust.decodeAndVerifyOrder)
        let restart = with(orders[0]) { $0.restartsInPlace = true }
        try add(
            "order-with-restart-in-place", [restart], write: signed, read: given.trust.decodeAndVerifyOrder)
        let removal = with(orders[2]) { $0.hostKeyID = filled(1, 16) }
        try add("removal-order", [removal], write: signed, read: given.trust.decodeAndVerifyOrder)
        try add(
            "give-up-order", [with(orders[2]) { $0.hostRun = 9 }], write: signed,
            read: given.trust.decodeAndVerifyOrder)
        try add("sealed-order", [orders[0], second]) { order in
            var sealing = given.sealing
            return sealing.encryptDeploymentOrderIfPossible(signed(order), under: order.key)
        } read: { bytes in
            var sealing = given.sealing
            return try sealing.decryptAndTrackStoreValue(bytes, under: first.key).map(
                given.trust.decodeAndVerifyOrder)
        }
    }

    mutating func addStatuses() throws {
        let given = given
        let origin = TakeoverLeaseID(host: "a", time: 1)
        let term = LeaseTerm(epoch: 2, holder: "b")
        let voters = LeaseVoters(hosts: ["a", "b", "c"], term: LeaseTerm(epoch: 1, holder: "a"), version: 3)
        let leases = bareAndFull(LeaseStatus(DurableLeaseState(origin))) {
            $0.record.promise = term
            $0.record.voters = voters
            $0.isHeld = true
            $0.lapsed = voters.term
        }
        let message = LeaseMessage(
            kind: .init(rawValue: 1)!, sender: "c", origin: origin, term: term, voters: voters, run: 4,
            time: given.now.monotonic)
        try add("lease-message", [message], item: \.item, read: LeaseMessage.init)
        let marks = bareAndFull(RunnerProcessIdentity(number: 1, start: 2, restoration: 3)) {
            $0.code = filled(4)
        }
        try add("run-mark", marks, item: \.item, read: RunnerProcessIdentity.init)
        let claims = bareAndFull(HostStatus.InstanceAssignment(epoch: 5, version: 6, standing: .starting)) {
            $0.isOnTrial = true
            $0.statedSigns = InstanceStateFlags(rawValue: 3)
        }
        let causes: [DeploymentProblemReport.Cause] = [
            .ended("e"), .unhealthy("u"), .overridden(by: "b"), .notUpdated("n"), .orphaned, .undone,
        ]
        let ports = try given.publications()
        let statuses = bareAndFull(HostStatus(host: "a", begun: 1)) {
            $0.number = 2
            $0.duty = .drained
            $0.capacity.memory = 3
            $0.capacity.processors = 4
            $0.labels = ["disk": "ssd"]
            $0.volumes = ["data", "logs"]
            $0.assignments = [Slot(given.web): claims[0], Slot(given.web, 1): claims[1]]
            $0.reservations = [Slot(given.database): .init(host: "b", epoch: 7)]
            $0.refusals = [given.web: .init(version: 8, reason: "no room")]
            $0.counts = [given.web: .init(number: 9, reason: "busy")]
            $0.setbacks = causes.map { DeploymentProblemReport(given.web, version: 10, $0) }
            $0.details.volumeTimes = ["data": 11]
            $0.details.operates = ["*/*"]
            $0.details.own = [given.database]
            $0.details.copiesVolumes = true
            $0.details.instances = given.rows.map { InstanceStatus($0, at: given.time, after: nil) }
            $0.details.leases = [given.web: leases[0], given.database: leases[1]]
            $0.details.pressure = HostResourcePressure(.memory, isAcute: true)
            $0.details.ports = [
                GatewayPortStatus(ports[0], result: nil), GatewayPortStatus(ports[1], result: 98),
            ]
        }
        try add("host-status", statuses)
        try add(
            "sealed-host-status", [with(statuses[0]) { $0.setbacks = statuses[1].setbacks }],
            write: { given.sealing.encodeEncryptingPrivateTexts($0) { _ in nil } },
            read: { given.sealing.decodeSealedStatus($0) })
        try add("volume-record", given.volumeRecords, item: \.item, read: VolumeRecord.init)
        let withVolumes = with(statuses[0]) {
            $0.details.copiesVolumes = true
            $0.details.volumeRecords = given.volumeRecords
        }
        try add("host-status-with-volumes", [withVolumes])
    }

    mutating func addAlerts() throws {
        let given = given
        let trouble = AlertCondition(.disk, "data", on: "a", "full")
        try add(
            "host-report", [HostAlertReport(revision: 1, troubles: [trouble])], item: \.item,
            read: HostAlertReport.init
        )
        let incidents = bareAndFull(AlertIncident(origin: "b", number: 1, trouble, since: given.time)) {
            $0.end = given.later
            $0.suspectedRunnerStart = 2
            $0.told = ["r": 3]
        }
        let receivers = bareAndFull(AlertReceiver(.mail, "smtp://mail.example")) {
            $0.recipients = ["ops@example"]
            $0.options = ["from": "mesh"]
            $0.kinds = ["disk"]
            $0.names = ["shop/*"]
        }
        try add(
            "alert-message",
            [
                AlertMessage(incidents[0], isEnd: true, to: receivers[0], from: "a"),
                with(AlertMessage(incidents[1], isEnd: false, to: receivers[1], from: "a")) {
                    $0.isProbe = true
                },
            ])
        let settings = bareAndFull(AlertSettings()) {
            $0.receivers = receivers
            $0.time = given.time
        }
        try add("alert-settings", settings)
        // A ledger's members are private.
        let duties = CBOR.map([.init(.text("r"), .array([.unsigned(2), .text("a")]))])
        let ledger = AlertIncidentLog(
            .array([.array([incidents[0].item]), .map([.init(.text("b"), .unsigned(1))]), duties]))
        let statuses = bareAndFull(AlertStatus()) {
            $0.ledger = ledger
            $0.revision = 1
            $0.settingsTime = given.time
            $0.senders = ["a"]
            $0.behind = ["b"]
            $0.troubles = [trouble]
            $0.failures = ["r": "refused"]
        }
        try add("alert-status", statuses)
        try addManagerRecordsAndHistory(settings[1], ledger)
    }

    private mutating func addManagerRecordsAndHistory(_ settings: AlertSettings, _ ledger: AlertIncidentLog)
        throws
    {
        let given = given
        let manager = ManagerSigningKey(given.operatorKey, given.placement, given.trust, at: given.time)!
        let readers = [manager.seal.publicKey]
        try add(
            "manager-record", [settings],
            write: {
                SignedAlertSettingsRecord.encodeSigned(
                    by: manager, on: "a", revision: 1, $0, ledger, for: readers, seed: filled(1))
            },
            read: {
                SignedAlertSettingsRecord(canonical: $0, given.trust, at: given.time)?.decrypt(
                    with: manager.seal)?
                    .settings
            })
        let entries = bareAndFull(
            HistoryEntry(.end, "shop/web", "exit 1", details: ["by": "a"], at: given.later)
        ) {
            $0.first = given.time
            $0.count = 2
            $0.instance = 3
            $0.output = "panic"
        }
        try add("history", [HistoryJournalPage(entries)])
        try add(
            "sealed-history", [entries],
            write: {
                HistoryJournalPage($0).encryptedForPublishing(by: 1, for: readers, seed: filled(1)).encoded()
            },
            read: {
                with(HistoryJournalPage(canonical: $0)) { $0?.decryptEntryOutputs(with: manager.seal) }?
                    .entries
            })
    }
}

extension RunnerRequest: CanonicalFormat {}
extension RunnerResponse: CanonicalFormat {}
extension HostStatus: CanonicalFormat {}
extension AlertMessage: CanonicalFormat {}
extension AlertSettings: CanonicalFormat {}
extension AlertStatus: CanonicalFormat {}
extension HistoryJournalPage: CanonicalFormat {}
