import Glibc
import SystemIO
import Testing

@Suite("Small files and trees")
final class FileTests {
    let top: String

    init() throws {
        top = "/tmp/mesh-file-tests-\(UInt64.random(in: 0...(.max)))"
        try #require(mkdir(top, 0o700) == 0)
    }

    deinit { _ = try? removeTree(top) }

    private func status(_ name: String) -> stat {
        var status = stat()
        lstat("\(top)/\(name)", &status)
        return status
    }

    @Test("a file is read up to its limit, and refused one byte past it")
    func limit() throws {
        try FileBytes.create(top + "/a", with: [1, 2, 3])
        #expect(FileBytes.read(top + "/a", limit: 3) == [1, 2, 3])
        #expect(FileBytes.read(top + "/a", limit: 2) == nil)
        #expect(try FileBytes.readPrivate(top + "/a", limit: 3, isSecret: true) == [1, 2, 3])
        #expect(throws: FileError.self) { try FileBytes.readPrivate(self.top + "/a", limit: 2) }
        #expect(try FileBytes.readPrivate(top + "/missing", limit: 3) == nil)
    }

    @Test("files and directories that are open to others aren't private")
    func privacy() throws {
        try FileBytes.create(top + "/a", with: []) { fchmod($0, 0o640) == 0 }
        #expect(try FileBytes.readPrivate(top + "/a", limit: 0) == [])
        #expect(throws: FileError.self) {
            try FileBytes.readPrivate(self.top + "/a", limit: 0, isSecret: true)
        }
        try Directory.makePrivate(top + "/b/c")
        #expect(status("b").st_mode & 0o777 == 0o700 && Directory.isPrivate(top + "/b/c"))
        chmod(top + "/b/c", 0o720)
        #expect(!Directory.isPrivate(top + "/b/c"))
        #expect(throws: FileError.self) { try Directory.makePrivate(self.top + "/b/c") }
    }

    @Test("nothing is written through a link, or over a file that was to be new")
    func links() throws {
        try FileBytes.create(top + "/data", with: [1])
        for name in ["a", "a.new"] { symlink("data", "\(top)/\(name)") }
        #expect(throws: FileError.self) { try FileBytes.create(self.top + "/data", with: [2]) }
        #expect(throws: FileError.self) { try FileBytes.overwrite(self.top + "/a", with: [2]) }
        try FileBytes.replace(top + "/a", with: [3])
        #expect(FileBytes.read(top + "/data") == [1] && FileBytes.read(top + "/a") == [3])
        #expect(status("a").st_mode == S_IFREG | 0o600)
    }

    @Test("a failed replacement leaves the old content, and no draft")
    func failedReplacement() throws {
        try FileBytes.create(top + "/a", with: [1])
        #expect(throws: FileError.self) { try FileBytes.replace(self.top + "/a", with: [2]) { _ in false } }
        try Directory.makePrivate(top + "/b")
        #expect(throws: FileError.self) { try FileBytes.replace(self.top + "/b", with: [2]) }
        #expect(FileBytes.read(top + "/a") == [1] && FileBytes.entryNames(inDirectory: top) == ["a", "b"])
    }

    @Test("a replacement during another one leaves that one's draft alone")
    func overlappingReplacements() throws {
        try FileBytes.replace(top + "/a", with: [1, 1]) { _ in
            (try? FileBytes.replace(top + "/a", with: [2])) != nil && FileBytes.read(top + "/a") == [2]
        }
        #expect(FileBytes.read(top + "/a") == [1, 1] && FileBytes.entryNames(inDirectory: top) == ["a"])
    }

    @Test("concurrent replacements all succeed, and a reader never finds a partial file")
    func concurrentReplacements() async throws {
        let path = top + "/a"
        try await withThrowingTaskGroup(of: Void.self) { group in
            for byte: UInt8 in 1...4 {
                group.addTask {
                    for _ in 0..<500 {
                        try FileBytes.replace(path, with: [byte, byte], isDurable: false)
                        try #require(FileBytes.read(path)?.count == 2)
                    }
                }
            }
            try await group.waitForAll()
        }
        #expect(FileBytes.entryNames(inDirectory: top) == ["a"])
    }

    @Test("a draft that a crash has left is removed, and a directory of that name is reported")
    func abandonedDraft() throws {
        try FileBytes.create(top + "/a.new", with: [1], mode: 0o644)
        try FileBytes.replace(top + "/a", with: [2])
        #expect(FileBytes.entryNames(inDirectory: top) == ["a"] && status("a").st_mode == S_IFREG | 0o600)
        try Directory.makePrivate(top + "/a.new")
        let error = #expect(throws: FileError.self) { try FileBytes.replace(self.top + "/a", with: [3]) }
        #expect(error?.path == top + "/a.new" && error?.code == EEXIST)
    }

    @Test("an update of one byte needs no new file, and one of two is a replacement")
    func update() throws {
        try FileBytes.updateIfChanged(top + "/a", with: [1, 1], isDurable: false)
        let inode: ino_t = status("a").st_ino
        try FileBytes.updateIfChanged(top + "/a", with: [1, 2], isDurable: false)
        #expect(status("a").st_ino == inode && FileBytes.read(top + "/a") == [1, 2])
        try FileBytes.updateIfChanged(top + "/a", with: [3, 3], isDurable: false)
        #expect(status("a").st_ino != inode && FileBytes.read(top + "/a") == [3, 3])
    }

    @Test("a removal follows no link", arguments: ["tree", "tree/b/link", "tree/b/link/"])
    func removalAndLinks(name: String) throws {
        for directory in ["data", "tree/a/a", "tree/b", "tree/c/c"] {
            try Directory.makePrivate("\(top)/\(directory)")
        }
        try FileBytes.overwrite(top + "/data/a", with: [1])
        symlink(top + "/data", top + "/tree/b/link")
        #expect(try removeTree("\(top)/\(name)"))
        #expect(try !removeTree("\(top)/\(name)"))
        #expect(FileBytes.read(top + "/data/a") == [1])
    }

    @Test("a removal refuses a path that ends in no name", arguments: [".", "..", "../"])
    func removalOfDots(name: String) throws {
        try Directory.makePrivate(top + "/a/b")
        #expect(throws: FileError.self) { try removeTree("\(self.top)/a/\(name)") }
        #expect(Directory.isPrivate(top + "/a/b"))
    }

    @Test("a tree goes though it is deeper than the longest path, and its names are no text")
    func deepRemoval() throws {
        let name: [CChar] = [CChar(truncatingIfNeeded: 0xFF), 97, 97, 0]
        var directory: Int32 = open(top, O_RDONLY | O_CLOEXEC)
        for _ in 0..<1_100 {
            mkdirat(directory, name, 0o700)
            let inner: Int32 = openat(directory, name, O_RDONLY | O_CLOEXEC)
            close(directory)
            directory = inner
        }
        try #require(close(directory) == 0)
        try removeTree(top)
        #expect(access(top, F_OK) != 0)
    }
}
