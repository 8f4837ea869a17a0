import Foundation
import SeededInput
import Testing

@testable import Volumes

@Suite("Edits of a bind's directory")
final class FileEditsTests {
    private let top = FileManager.default.temporaryDirectory.appending(path: "edits-\(UUID())").path

    deinit { try? FileManager.default.removeItem(atPath: top) }

    private func shell(_ script: String) throws {
        let process = try Process.run(
            URL(filePath: "/bin/sh"), arguments: ["-ec", "mkdir -p \(top); cd \(top); \(script)"])
        process.waitUntilExit()
        try #require(process.terminationStatus == 0, "\(script)")
    }

    /// Copies `user` to `home`, and then changes both.
    private func edits(user: String, home: String = ":", both: String = ":") throws -> BindMountEditSet {
        try shell(
            "mkdir -p user/sub outside; echo 1 >user/a; echo 1 >user/sub/b; (cd user; \(both)); cp -a user home"
        )
        let listing = BindMountListing(
            directory: "", usedAt: 0, entries: FileFingerprint.scanTree(in: top + "/user", known: [:]))
        try shell("(cd user; \(user)); (cd home; \(home))")
        var edits = BindMountEditSet(
            from: listing, to: try #require(FileFingerprint.scanTree(in: top + "/user", known: [:])))
        for (index, edit) in edits.edits.enumerated() {
            guard let place = ParentRelativeFileLocation(root: top + "/user")?.descendant(edit.path) else {
                continue
            }
            edits.edits[index].content = edit.after?.readContent(place.name, in: place.parent) ?? []
        }
        edits.isTrial = false
        return edits
    }

    private func review(_ edits: BindMountEditSet) throws -> FileEditsResponse {
        try VolumeEditWriter.apply(edits, to: top + "/home", setAsideDirectory: top + "/aside/now")
    }

    private func conflicts(_ edits: BindMountEditSet) throws -> [String] { try review(edits).conflicts }

    @Test(
        "the home ends up as the user's directory is",
        arguments: [
            "echo 2 >a", "chmod +x a", "mv a sub/c", "rm -r sub", "rm a; mkdir a; echo 2 >a/c",
            "rm -r sub; echo 2 >sub",
            "ln -s a link", "mkdir -p x/y; echo 2 >'x/y/with space'", ": >a",
        ])
    func delivery(_ change: String) throws {
        #expect(try conflicts(edits(user: change)).isEmpty)
        try shell(
            "diff -r --no-dereference user home; [ \"$(stat -c %a user/a 2>&-)\" = \"$(stat -c %a home/a 2>&-)\" ]"
        )
    }

    @Test(
        "a file that both sides have changed stops all edits",
        arguments: [("echo 2 >a", "echo 3 >a"), ("echo 2 >a", "rm a"), ("rm a", "echo 3 >a")])
    func conflict(_ user: String, _ home: String) throws {
        #expect(try conflicts(edits(user: user + "; echo 2 >sub/b", home: home)) == ["a"])
        try shell("grep -q 1 home/sub/b")
    }

    @Test("a new time, or the same change on both sides, is no conflict")
    func sameContent() throws {
        #expect(
            try conflicts(edits(user: "touch a; echo 2 >sub/b", home: "echo 3 >a; echo 2 >sub/b")).isEmpty)
        try shell("grep -q 3 home/a")
    }

    @Test("no link of the service leads an edit out of its volume")
    func links() throws {
        #expect(
            try conflicts(edits(user: "echo 2 >sub/c", home: "rm -r sub; ln -s ../outside sub")) == ["sub/c"])
        #expect(ParentRelativeFileLocation(root: top + "/home")?.descendant("../outside") == nil)
    }

    @Test("removed and replaced files are set aside")
    func removal() throws {
        #expect(try conflicts(edits(user: "rm sub/b; echo 2 >a")).isEmpty)
        try shell("grep -q 1 aside/now/sub/b; grep -q 1 aside/now/a; grep -q 2 home/a; ! [ -e home/sub/b ]")
    }

    @Test("a volume that is a single file keeps its inode, and its former content is set aside")
    func singleFile() throws {
        try shell("echo 1 >user; cp -a user home; ln home mounted")
        let listing = BindMountListing(
            directory: "", usedAt: 0, entries: FileFingerprint.scanTree(in: top + "/user", known: [:]))
        try shell("echo 22 >user")
        var edits = BindMountEditSet(
            from: listing, to: try #require(FileFingerprint.scanTree(in: top + "/user", known: [:])))
        (edits.edits[0].content, edits.isTrial) = (Array("22\n".utf8), false)
        #expect(try !review(edits).isBlocked)
        try shell("grep -qx 22 mounted; grep -qx 1 aside/now")
    }

    private static let sqlite = #"printf 'SQLite format 3\0' >store"#
    private static let postgres =
        #"mkdir -p pg/base/1 pg/pg_tblspc; echo 15 >pg/PG_VERSION; printf '\0' >pg/base/1/77; echo x >pg/pg_hba.conf"#

    @Test(
        "no file of a database is replaced, removed or added, and no other edit is written then",
        arguments: [
            (sqlite, "echo 2 >>store", "store"), (sqlite, "rm store", "store"),
            (sqlite, "echo 2 >store-wal", "store-wal"),
            (sqlite + "; echo 1 >store-wal", "rm store-wal", "store-wal"),
            ("echo encrypted >vault; : >vault-wal", "echo 2 >vault", "vault"),
            (#"printf '\0x' >app.db"#, "echo 2 >app.db", "app.db"),
            ("echo SET >app.aof", "echo 2 >app.aof", "app.aof"),
            (postgres, "echo 2 >pg/base/1/77", "pg/base/1/77"),
            (postgres, "echo 2 >pg/base/1/78", "pg/base/1/78"),
            (postgres, "rmdir pg/pg_tblspc", "pg/pg_tblspc"),
            (postgres, "echo 16 >pg/PG_VERSION", "pg/PG_VERSION"),
            (postgres, "echo 7 >pg/postmaster.pid", "pg/postmaster.pid"),
            ("echo MANIFEST-000002 >CURRENT", "echo 2 >000003.log", "000003.log"),
        ])
    func database(_ files: String, _ change: String, _ refused: String) throws {
        var edits = try edits(user: change + "; echo 2 >sub/b", both: files)
        #expect(try review(edits).databases == [refused])
        edits.readsReview = false
        #expect(throws: (any Error).self) { try review(edits) }
        try shell("grep -q 1 home/sub/b")
    }

    @Test(
        "config files are delivered beside a database",
        arguments: [
            (sqlite, "echo 2 >a; echo 2 >app.yaml"),
            (postgres, "echo 2 >pg/pg_hba.conf; echo 2 >pg/server.crt"),
            ("echo zone >example.com.db", "echo 2 >example.com.db"),
            ("echo MANIFEST-000002 >CURRENT", "echo 2 >a"),
            (":", sqlite),
        ])
    func besideDatabase(_ files: String, _ change: String) throws {
        #expect(try !review(edits(user: change, both: files)).isBlocked)
        try shell("diff -r user home")
    }

    @Test(
        "a file in use is neither replaced nor removed, also if the kernel doesn't tell",
        arguments: ["echo 2 >a", "rm a"])
    func inUse(_ change: String) throws {
        var edits = try edits(user: change)
        let inode = try #require(ParentRelativeFileLocation(root: top + "/home")?.descendant("a")?.inode)
        for inodes in [[inode], nil] as [Set<UInt64>?] {
            edits.filesInUse.inodes = inodes
            #expect(try review(try BindMountEditSet(canonical: edits.encoded())).openFiles == ["a"])
        }
        try shell("grep -q 1 home/a")
        let maps =
            "1-2 r--s 00000000 fe:10 7   /a b\n3-4 rw-p 00000000 00:00 0\n5-6 rw-s 00000000 00:01 8 /c\n"
        #expect(FilesInUse.mappedInodes(in: Array(maps.utf8), on: ["254:16"]) == [7])
    }

    @Test("a mounted file keeps its inode, and no mounted path is removed")
    func mounted() throws {
        var edits = try edits(user: "echo 2 >a; rm -r sub", home: "ln a ../mounted")
        edits.filesInUse.mounts = ["a", "sub"]
        #expect(try review(try BindMountEditSet(canonical: edits.encoded())).openFiles == ["sub"])
        edits.filesInUse.mounts = ["a"]
        #expect(try !review(edits).isBlocked)
        try shell("grep -qx 2 mounted; grep -qx 1 aside/now/a")
    }

    @Test("a file doesn't replace a directory in which the service has files")
    func occupiedDirectory() throws {
        #expect(try conflicts(edits(user: "rm -r sub; echo 2 >sub", home: "echo 3 >sub/own")) == ["sub"])
        try shell("grep -qx 1 home/sub/b")
    }

    @Test("an edit that keeps a file's size and time is found")
    func fixedTime() throws {
        try shell("mkdir user; echo 1 >user/a; touch -d @1 user/a")
        let known = try #require(FileFingerprint.scanTree(in: top + "/user", known: [:]))
        try shell("echo 2 >user/a; touch -d @1 user/a")
        let current = try #require(FileFingerprint.scanTree(in: top + "/user", known: known))
        let edits = BindMountEditSet(
            from: BindMountListing(directory: "", usedAt: 0, entries: known), to: current)
        #expect(edits.edits.map(\.path) == ["a"])
    }

    @Test("an emptied directory removes nothing")
    func cleanup() throws {
        let edits = try edits(user: "rm -r *")
        #expect(edits.isCleared && edits.edits.isEmpty)
    }

    @Test("an edit is found among 20,000 files")
    func manyFiles() throws {
        try shell("mkdir -p user/modules; cd user/modules; seq 20000 | xargs touch")
        let listing = BindMountListing(
            directory: "", usedAt: 0, entries: FileFingerprint.scanTree(in: top + "/user", known: [:]))
        try shell("echo 2 >user/modules/77")
        let current = try #require(FileFingerprint.scanTree(in: top + "/user", known: listing.entries ?? [:]))
        let stored = try BindMountListing(canonical: listing.encoded())
        #expect(BindMountEditSet(from: stored, to: current).edits.map(\.path) == ["modules/77"])
    }

    @Test("no damage to edits or a listing ends their readers")
    func mutations() throws {
        let property: Mutations.Property = (
            "file-edits",
            { bytes in
                if let edits = try? BindMountEditSet(canonical: bytes) {
                    precondition((try? BindMountEditSet(canonical: edits.encoded())) == edits)
                }
                if let listing = try? BindMountListing(canonical: bytes) {
                    precondition((try? BindMountListing(canonical: listing.encoded())) == listing)
                }
            }
        )
        let edits = try edits(user: "echo 2 >a")
        let listing = BindMountListing(
            directory: "/a", usedAt: 1, entries: FileFingerprint.scanTree(in: top + "/user", known: [:]))
        try Mutations.check("file-edits", of: [property], from: [edits.encoded(), listing.encoded()])
    }
}
