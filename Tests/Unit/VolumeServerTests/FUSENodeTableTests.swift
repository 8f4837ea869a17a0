import SeededInput
import Testing
import VolumeServerLogic

@Suite("The volume server's nodes")
struct FUSENodeTableTests {
    private typealias Entry = FUSENodeTable.Entry

    private static func status(_ inode: UInt64, isDirectory: Bool = false, born: Int = 0) -> FUSEFileStatus {
        var status = FUSEFileStatus()
        (status.inode, status.mode) = (inode, isDirectory ? 0o040755 : 0o100644)
        status.born = FUSETime(seconds: 1, nanoseconds: born)
        return status
    }

    private static func entry(_ name: String, in directory: FUSENodeID = FUSENodeTable.root) -> Entry {
        Entry(FUSEName(name.utf8CString), in: directory)
    }

    private static func makeTable() -> FUSENodeTable { FUSENodeTable(root: status(2, isDirectory: true)) }

    @Test("hard links share a node, which stays reachable by any remaining name")
    func hardLinks() {
        var table = Self.makeTable()
        let node = table.reference(Self.status(10), at: Self.entry("a"))
        #expect(table.reference(Self.status(10), at: Self.entry("b")) == node)
        table.removeName(Self.entry("b"), of: node)
        #expect(table.entry(of: node) == Self.entry("a"))
        table.removeName(Self.entry("a"), of: node)
        #expect(table.entry(of: node) == nil && table.contains(node))
        table.forget(node, references: 2)
        #expect(table.takeRemovedNodes() == [node] && table.count == 1)
    }

    @Test("a file that reuses an inode number, or has it on another device, gets its own node")
    func reusedInodes() {
        var table = Self.makeTable()
        var elsewhere = Self.status(10)
        elsewhere.device = 7
        let files = [
            Self.status(10), Self.status(10, born: 1), Self.status(10, isDirectory: true, born: 1), elsewhere,
        ]
        let nodes = files.map { table.reference($0, at: Self.entry("a")) }
        #expect(Set(nodes).count == files.count)
        table.forget(nodes[0], references: 1)
        #expect(table.node(of: files[2]) == nodes[2])
    }

    @Test("a directory outlives the kernel's references while a file is reached through it, at any depth")
    func deepDirectories() {
        var table = Self.makeTable()
        var directory = FUSENodeTable.root
        for inode: UInt64 in 10..<20_010 {
            let below = table.reference(
                Self.status(inode, isDirectory: true), at: Self.entry("d", in: directory))
            table.forget(directory, references: 1)
            directory = below
        }
        #expect(table.count == 20_001)
        table.forget(directory, references: 1)
        #expect(table.count == 1 && table.takeRemovedNodes().count == 20_000)
    }

    @Test(
        "after random links, renames and removals, each name leads to its file, and no node leaks",
        arguments: 1...20)
    func randomHistories(seed: UInt64) {
        var numbers = SeededNumbers(state: seed)
        var table = Self.makeTable()
        let directories = (3...5).map {
            table.reference(Self.status($0, isDirectory: true), at: Self.entry("d\($0)"))
        }
        var inodes: [Entry: UInt64] = [:]
        var references: [FUSENodeID: UInt64] = [:]
        for _ in 0..<500 {
            let names = (0..<2).map { _ in
                Self.entry("\(numbers.below(4))", in: directories[numbers.below(3)])
            }
            let (source, destination) = (inodes[names[0]], inodes[names[1]])
            switch (numbers.below(4), source) {
            case (0, _), (_, nil):
                let inode = source ?? UInt64(10 + numbers.below(6))
                inodes[names[0]] = inode
                references[table.reference(Self.status(inode), at: names[0]), default: 0] += 1
            case (1, let inode?):
                inodes[names[0]] = nil
                if let node = table.node(of: Self.status(inode)) { table.removeName(names[0], of: node) }
            case (2, let inode?) where inode != destination:
                (inodes[names[0]], inodes[names[1]]) = (nil, inode)
                if let node = destination.flatMap({ table.node(of: Self.status($0)) }) {
                    table.removeName(names[1], of: node)
                }
                table.rename(Self.status(inode), from: names[0], to: names[1])
            case (_, let inode?):
                guard let node = table.node(of: Self.status(inode)) else { break }
                table.forget(node, references: references.removeValue(forKey: node) ?? 0)
            }
            for node in references.keys {
                guard let entry = table.entry(of: node) else { continue }
                #expect(inodes[entry].flatMap { table.node(of: Self.status($0)) } == node)
            }
        }
        for node in directories { table.forget(node, references: 1) }
        for (node, count) in references { table.forget(node, references: count) }
        #expect(table.count == 1)
    }
}
