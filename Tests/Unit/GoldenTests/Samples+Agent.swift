// The messages between host agents, with the volumes' and the sites' formats that they carry.

import HostSupport
import Placement
import Primitives
import VolumeServerLogic

@testable import HostClient
@testable import Sites
@testable import Volumes
@testable import Workloads

extension Samples {
    mutating func addAgent() throws {
        let messages: [HostMessage] = [
            .renew(volume: "data", to: "b", isLast: true), .prepare(volume: "data"),
            .adopt(volume: "data", time: 1), .adopt(volume: "data", time: 1, isLoss: true),
            .hold(volume: "data", orders: [[1], [2]]), .drop(volume: "data"), .log(volume: "data"),
            .key(volume: "data"), .repository(volume: "data", keyID: "ab12"), .sites([1]), .query([1]), .done,
            .more, .blocks([[1, 2], [3]]), .renewed(hosts: ["b"], time: 1, pauseMilliseconds: 2),
            .refused(what: "what", fix: "fix"), .bytes([1]),
        ]
        try add("host-message", messages)
        try add(
            "volume-offer", given.volumeRecords.map { HostMessage.offer($0, digest: [1], processor: "amd64") }
        )
        let kinds: [HostToHostQuery.Kind] = [
            .flows, .endedFlows, .refusals, .edges, .status, .ends, .logs, .watch, .top, .exec, .run,
            .upgrade,
        ]
        let query = HostToHostQuery(
            kind: .top, name: "shop/web", details: .object(["milliseconds": .number(500)]))
        try add(
            "host-query", [query] + kinds.map { HostToHostQuery(kind: $0) }, write: \.encoded,
            read: HostToHostQuery.init)
        try addTransfers()
        try addSynchronousCopies()
    }

    private mutating func addSynchronousCopies() throws {
        var record = VolumeRecord(volumes: ["shop/data"], epoch: 1)
        (record.source, record.session, record.journalPosition) = ("a", 7, 8)
        try add(
            "journal-message",
            [
                HostMessage.journal(volume: "data", session: 7), .journalPoint(record, foldLimit: 9),
                .compared(isEqual: false),
            ])
        try add(
            "journal-acknowledgement", [JournalAcknowledgement(position: 1, hasSnapshot: true)],
            write: { $0.encoded() }, read: JournalAcknowledgement.init(canonical:))
        let status = JournalRecord.Status(mode: 0o100_644, user: 2, group: 3, modified: 4, size: 5)
        let changes: [JournalRecord] = [
            .create(1, status, target: [6]), .status(1, status),
            .attributes(1, [.init(name: [2], value: [3])]), .write(1, offset: 2, bytes: [3]),
            .zero(1, 2..<3), .addName(1, directory: 2, name: [3]), .removeName(1, directory: 2, name: [3]),
        ]
        try add(
            "journal-entry", [changes],
            write: { JournalEntry($0).header(session: 7, position: 8) + JournalEntry($0).body },
            read: {
                try JournalEntry(
                    header: Array($0.prefix(8)), body: Array($0.dropFirst(8)), session: 7, position: 8)?
                    .records()
            })
        let copies: Set<SyncedCopy> = [SyncedCopy(host: "b", session: 7)]
        try add(
            "sync-status", [VolumeSyncStatus(.inSync, since: 1, copies: copies)], item: \.item,
            read: VolumeSyncStatus.init)
        var policy = VolumeSyncPolicy()
        policy.volumes["data"] = .init(.strict, vouched: copies)
        try add("sync-policy", [policy], write: { $0.encoded() }, read: VolumeSyncPolicy.init(canonical:))
        var lease = DurableLeaseState(TakeoverLeaseID(host: "a", time: 1))
        lease.voters.syncedCopies = copies
        try add("sync-lease", [lease], item: \.item, read: DurableLeaseState.init)
        var settings = VolumeDataSettings()
        (settings.sync, settings.takeoverSession) = (.on, 7)
        try add("sync-settings", [settings], item: \.item, read: VolumeDataSettings.init)
    }

    private mutating func addTransfers() throws {
        let indexes = bareAndFull(SnapshotIndex()) {
            $0.entries = [.init(parent: nil, name: [100], node: 1), .init(parent: 0, name: [102], node: 2)]
            $0.nodes[1] = .init(mode: 0o040_755)
            $0.nodes[2] = .init(
                mode: 0o100_644, user: 3, group: 4, modified: 5, size: 6,
                content: filled(7, SnapshotIndex.hashBytes),
                attributes: [.init(name: Array("user.a".utf8), value: [8])])
        }
        try add("snapshot-index", indexes)
        let transfers: [HostMessage] = [
            .morePages, .root([1], isDraft: true), .pages([[1], [2]]), .expecting(bytes: 1), .notice("a"),
            .renew(volume: "data", to: "b", isLast: true, wantsNotices: true),
        ]
        try add("snapshot-transfer", transfers)
        let move: HostMessage = .renew(
            volume: "data", to: "b", isLast: false, wantsNotices: true, workloads: ["shop/db"])
        try add("move-request", [move])
        let file = FileNodeWithNames(
            node: indexes[1].nodes[2] ?? .init(), names: [.init(parent: 1, name: [102])])
        try add(
            "index-node", [file], write: { $0.encodedRowValues(nodeID: 2)[0] },
            read: { try FileNodeWithNames(parts: [$0]) })
        let page = IndexPage(rows: [.init(key: .init(node: 1, part: 2), value: [3])])
        try add("index-page", [page])
        try add(
            "index-root",
            [SnapshotIndexRoot(volumes: ["data": 1], nodes: 2, bytes: 3, controlFiles: 4, groups: page)]
        )
        let batches = bareAndFull(PostgresWALPageBatch(outcome: .partial)) {
            $0.start = PostgresLogPosition(identity: [1], page: 8_192, snapshotTime: 2)
            $0.time = 3
            $0.pages = [filled(0, 8_192)]
        }
        try add("log-batch", batches)
        let records = bareAndFull(SharedSiteCredentialRecord(.certificate, "shop.example")) {
            $0.rank = 1
            $0.host = "a"
            $0.time = 2
            $0.key = "key"
            $0.certificate = "chain"
            $0.source = "acme"
            $0.begin = 3
            $0.end = 4
            $0.failures = 5
            $0.what = "what"
            $0.fix = "fix"
            $0.isForced = true
        }
        let exchanges: [SiteCredentialExchange.Message] = [
            .init(),
            .init(ranks: ["r": 1], records: records, awaited: "shop.example", hasLego: true, problem: "none"),
        ]
        try add(
            "site-exchange", exchanges, by: \.records, write: { $0.encoded() },
            read: { SiteCredentialExchange.Message($0) })
    }
}

extension HostMessage: CanonicalFormat {}
extension SnapshotIndex: CanonicalFormat {}
extension IndexPage: CanonicalFormat {}
extension SnapshotIndexRoot: CanonicalFormat {}
extension PostgresWALPageBatch: CanonicalFormat {}
