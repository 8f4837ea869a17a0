import Glibc
import SeededInput
import SystemIO
import Testing

@testable import Volumes

@Suite("An index in pages")
struct PagedIndexTests {
    private func file(blocks: Int, fill: UInt8, name: String = "file") -> FileNodeWithNames {
        FileNodeWithNames(
            node: .init(
                mode: S_IFREG, size: blocks * SnapshotIndex.blockBytes,
                content: [UInt8](repeating: fill, count: blocks * SnapshotIndex.hashBytes)),
            names: [.init(parent: 1, name: Array(name.utf8))])
    }

    @Test(
        "equal nodes have equal pages whatever their history, and the changes between two indexes are found")
    func history() throws {
        let scene = try CopyScene()
        let index = PagedIndex(in: scene.snapshot)
        var numbers = SeededNumbers(state: 1)
        var model: [UInt64: FileNodeWithNames] = [:]
        var groups = 0
        for round in 0..<20 {
            let older = PagedIndex(index.root, in: scene.snapshot)
            let before = model
            for _ in 0..<(round % 5 == 0 ? 600 : 5) {
                let id = numbers.next() % 800
                // Every row of a large file ends a page, so there are several groups.
                let blocks = [0, 1, 1, 40, 300, 1_024, 1_025, 2_500][Int(numbers.next() % 8)]
                let isGone = numbers.next() % 4 < (round == 15 ? 3 : 1)
                model[id] = isGone ? nil : file(blocks: blocks, fill: UInt8(numbers.next() % 2))
                index.setNode(id, to: model[id])
            }
            let dropped = try index.flushPendingChanges()
            var changed: [UInt64] = []
            try index.forEachChange(since: older) { id, old, new in
                #expect(old == before[id]?.node && new == model[id]?.node)
                changed.append(id)
            }
            #expect(changed == (0..<800).filter { before[$0] != model[$0] })
            for path in dropped { unlink(path) }
            guard round % 5 == 4 else { continue }
            let pages = FileBytes.entryNames(inDirectory: scene.snapshot + "/pages")
            let again = PagedIndex(in: scene.snapshot)
            for (id, named) in model { again.setNode(id, to: named) }
            _ = try again.flushPendingChanges()
            #expect(again.root == index.root)
            groups = max(groups, again.root.groups.rows.count)
            let all = try again.groupAndPageReferences(notIn: PagedIndex(in: scene.snapshot))
            #expect(all.groups.count + all.pages.count == pages.count)
            var read: [UInt64: FileNodeWithNames] = [:]
            try PagedIndex(index.root, in: scene.snapshot).forEachNode { read[$0] = $1 }
            #expect(read == model)
        }
        #expect(groups > 1)
    }

    @Test("one changed block of a file of 20 GB costs one page of its hashes")
    func largeFile() throws {
        let scene = try CopyScene()
        let index = PagedIndex(in: scene.snapshot)
        index.setNode(2, to: file(blocks: 640_000, fill: 1))
        _ = try index.flushPendingChanges()
        let older = PagedIndex(index.root, in: scene.snapshot)
        try index.updateNode(2) { $0.node.content[5_000_000] = 2 }
        _ = try index.flushPendingChanges()
        let added = try index.groupAndPageReferences(notIn: older)
        let bytes = try (added.groups + added.pages).map { try index.readPage(withHash: $0.value).count }
        #expect(added.pages.count == 1 && bytes.reduce(0, +) < 40_000, "\(bytes)")
    }

    @Test("the tree has only names beneath directories, and a directory within itself is empty")
    func tree() throws {
        let scene = try CopyScene()
        let index = PagedIndex(SnapshotIndexRoot(volumes: ["data": 1]), in: scene.snapshot)
        index.setNode(
            1, to: FileNodeWithNames(node: .init(mode: S_IFDIR), names: [.init(parent: 1, name: [97])]))
        index.setNode(
            2,
            to: FileNodeWithNames(
                node: .init(mode: S_IFLNK, content: [47]), names: [.init(parent: 1, name: [98])])
        )
        index.setNode(
            3, to: FileNodeWithNames(node: .init(mode: S_IFREG), names: [.init(parent: 2, name: [99])]))
        index.setNode(4, to: file(blocks: 0, fill: 0, name: "pg_control"))
        _ = try index.flushPendingChanges()
        let whole = try index.unpagedIndex()
        #expect(whole.entries.map(\.node) == [1, 1, 2, 4] && index.root.controlFiles == 1)
        #expect(try SnapshotIndex(canonical: whole.encoded()) == whole)
    }
}
