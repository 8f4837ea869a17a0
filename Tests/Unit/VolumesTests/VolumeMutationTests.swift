import Glibc
import Orders
import Placement
import Primitives
import SeededInput
import Testing
import Workloads

@testable import HostClient
@testable import Volumes

@Suite struct VolumeMutationTests {
    private static func index(_ name: String = "file", parent: Int = 0, mode: UInt32 = S_IFREG)
        -> SnapshotIndex
    {
        var index = SnapshotIndex()
        index.nodes[1] = .init(
            mode: S_IFDIR | 0o700, attributes: [.init(name: Array("user.a".utf8), value: [1])])
        index.nodes[2] = .init(mode: S_IFLNK, content: Array("/etc".utf8))
        index.nodes[3] = .init(mode: mode, size: 5, content: SnapshotIndex.zeroHash)
        index.entries = [
            .init(parent: nil, name: Array("data".utf8), node: 1),
            .init(parent: 0, name: Array("link".utf8), node: 2),
            .init(parent: parent, name: Array(name.utf8), node: 3),
        ]
        return index
    }

    private static let properties: [Mutations.Property] = [
        (
            "snapshot-index",
            { bytes in
                guard let index = try? SnapshotIndex(canonical: bytes) else { return }
                precondition((try? SnapshotIndex(canonical: index.encoded())) == index)
                for (id, node) in index.nodes {
                    _ = node.changedBlocks(since: VolumeMutationTests.index().nodes[id])
                }
            }
        ),
        (
            "index-root",
            { bytes in
                guard let root = try? SnapshotIndexRoot(canonical: bytes) else { return }
                precondition((try? SnapshotIndexRoot(canonical: root.encoded())) == root)
            }
        ),
        (
            "index-page",
            { bytes in
                guard let page = try? IndexPage(canonical: bytes) else { return }
                precondition((try? IndexPage(canonical: page.encoded())) == page)
                guard let named = try? FileNodeWithNames(parts: page.rows.map(\.value)) else { return }
                precondition((try? FileNodeWithNames(parts: named.encodedRowValues(nodeID: 1))) == named)
                _ = named.node.changedBlocks(since: nil)
            }
        ),
        (
            "scan-message",
            { bytes in
                guard let message = try? SnapshotWorkerMessage(canonical: bytes) else { return }
                precondition((try? SnapshotWorkerMessage(canonical: message.encoded())) == message)
            }
        ),
        (
            "log-batch",
            { bytes in
                guard let batch = try? PostgresWALPageBatch(canonical: bytes) else { return }
                precondition((try? PostgresWALPageBatch(canonical: batch.encoded())) == batch)
            }
        ),
        (
            "postgres-control",
            { bytes in
                guard let control = PostgresControlData(control: bytes, pidFile: Array("1\n/d\n2\n".utf8))
                else {
                    return
                }
                precondition(
                    control.walFileName(ofSegment: control.checkpoint / control.segmentBytes).count == 24)
            }
        ),
        (
            "repository-request",
            { bytes in
                guard case .file(let name)? = ResticRESTRequest(parsing: bytes)?.subject else { return }
                precondition(!name.contains(".") && !name.hasPrefix("/"))
            }
        ),
        (
            "volume-lineage",
            { bytes in
                _ = try? VolumeIdentityMarker(canonical: bytes)
                _ = try? VolumeCheckRequest(canonical: bytes)
                guard let item = try? CBOR(canonical: bytes) else { return }
                if let record = try? VolumeIdentityRecord(item) {
                    precondition((try? VolumeIdentityRecord(record.item)) == record)
                }
                guard let mount = try? Mount(item) else { return }
                precondition(
                    !mount.subpath.split(separator: "/").contains("..") && (try? Mount(mount.item)) == mount)
            }
        ),
        (
            "volume-message",
            { bytes in
                guard let message = try? HostMessage(canonical: bytes) else { return }
                precondition((try? HostMessage(canonical: message.encoded())) == message)
            }
        ),
    ]

    @Test("no damage to an index or a message about volumes ends its reader")
    func mutations() throws {
        let messages: [HostMessage] = [
            .offer(VolumeRecord(volumes: ["shop/data"], epoch: 1), digest: [1], processor: "x86_64"),
            .renew(volume: "shop/data", to: "b", isLast: true), .adopt(volume: "shop/data", time: 7),
            .hold(volume: "shop/data", orders: [[1, 2]]), .blocks([[1, 2], [3]]), .morePages, .pages([[1]]),
            .root([1], isDraft: true), .expecting(bytes: 1), .notice("line"),
            .renewed(hosts: ["b"], time: 1, pauseMilliseconds: 2),
            .accept(volume: "shop/data", .all), .findPaths(["/srv"]), .projectFiles(digest: "0"),
            .unchanged(VolumeRecord(volumes: ["shop/data"], epoch: 2), digest: [1, 2]),
            .offerFiles(digest: "0", workloads: ["shop/web"]), .useAside("shop/data@a"),
            .journal(volume: "shop/data", session: 7),
            .journalPoint(VolumeRecord(volumes: ["shop/data"], epoch: 2), foldLimit: 9),
            .compared(isEqual: false),
            .edits(volume: "shop/data", workload: "shop/db", [1]),
        ]
        var lineage = VolumeLineage(id: 1, point: VolumeVersion(epoch: 2, number: 3, nonce: 4))
        lineage.recordOfferedVersion(lineage.point, to: "b")
        var record = VolumeIdentityRecord()
        record.lineage = lineage
        record.hold = .init(.behind, host: "b")
        var mount = Mount(.path("/srv/data"), at: "/data")
        mount.volume = "bind-data"
        mount.subpath = "/./db"
        try Mutations.check(
            "volume-lineage", of: Self.properties,
            from: [lineage.marker.encoded(), record.item.encoded(), mount.item.encoded()])
        try Mutations.check("snapshot-index", of: Self.properties, from: [Self.index().encoded()])
        let named = FileNodeWithNames(
            node: try #require(Self.index().nodes[3]), names: [.init(parent: 1, name: [97])])
        let page = IndexPage(rows: [.init(key: .init(node: 3), value: named.encodedRowValues(nodeID: 3)[0])])
        try Mutations.check("index-page", of: Self.properties, from: [page.encoded()])
        let root = SnapshotIndexRoot(volumes: ["data": 1], nodes: 3, bytes: 5, groups: page)
        try Mutations.check("index-root", of: Self.properties, from: [root.encoded()])
        let requests: [SnapshotWorkerMessage] = [
            .begin([SnapshotSourceVolume(name: "data", path: "/data")]),
            .pass(.init(mapped: [1], open: [2], deadline: 3)),
            .read(node: 1, blocks: [2]),
            .state(.late, isWatching: true, obstacle: VolumeSnapshot.tooBusy, overrun: nil),
            .blocks([[1]]),
        ]
        try Mutations.check("scan-message", of: Self.properties, from: requests.map { $0.encoded() })
        let batch = PostgresWALPageBatch(
            outcome: .complete, start: PostgresLogPosition(identity: [1], page: 8_192, snapshotTime: 1))
        try Mutations.check("log-batch", of: Self.properties, from: [batch.encoded()])
        try Mutations.check(
            "postgres-control", of: Self.properties, from: [PostgresLogTests.control(checkpoint: 1)])
        let request =
            "GET /token/data/\(String(repeating: "a", count: 64)) HTTP/1.1\r\nRange: bytes=1-9\r\nContent-Length: 0"
        #expect(ResticRESTRequest(parsing: Array(request.utf8))?.range == 1...9)
        try Mutations.check("repository-request", of: Self.properties, from: [Array(request.utf8)])
        try Mutations.check("volume-message", of: Self.properties, from: messages.map { $0.encoded() })
    }

    @Test("an index can name nothing outside of its volumes, and no device")
    func staysInside() throws {
        #expect(try SnapshotIndex(canonical: Self.index().encoded()) == Self.index())
        let bad = [
            Self.index(".."), Self.index("a/b"), Self.index(""), Self.index(parent: 1), Self.index(parent: 2),
            Self.index(mode: S_IFBLK),
        ]
        for index in bad { #expect((try? SnapshotIndex(canonical: index.encoded())) == nil, "\(index)") }
        for name in ["..", "a/b", ""] {
            let named = FileNodeWithNames(
                node: .init(mode: S_IFDIR), names: [.init(parent: 1, name: Array(name.utf8))])
            #expect((try? FileNodeWithNames(parts: named.encodedRowValues(nodeID: 2))) == nil, "\(name)")
            #expect(
                (try? SnapshotIndexRoot(canonical: SnapshotIndexRoot(volumes: [name: 1]).encoded())) == nil,
                "\(name)")
        }
    }
}
