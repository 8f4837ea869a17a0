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
    private func edits(user: String, home: String = ":") throws -> FileEdits {
        try shell("mkdir -p user/sub outside; echo 1 >user/a; echo 1 >user/sub/b; cp -a user home")
        let listing = FileListing(
            directory: "", usedAt: 0, entries: FileState.all(in: top + "/user", known: [:]))
        try shell("(cd user; \(user)); (cd home; \(home))")
        var edits = FileEdits(from: listing, to: try #require(FileState.all(in: top + "/user", known: [:])))
        for (index, edit) in edits.edits.enumerated() {
            guard let place = FilePlace(root: top + "/user")?.below(edit.path) else { continue }
            edits.edits[index].content = edit.after?.content(place.name, in: place.parent) ?? []
        }
        edits.isTrial = false
        return edits
    }

    private func conflicts(_ edits: FileEdits) throws -> [String] {
        try EditWriter.apply(edits, to: top + "/home", aside: top + "/aside")
    }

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
        #expect(FilePlace(root: top + "/home")?.below("../outside") == nil)
    }

    @Test("a removed file is set aside")
    func removal() throws {
        #expect(try conflicts(edits(user: "rm sub/b")).isEmpty)
        try shell("grep -q 1 aside/sub/b; ! [ -e home/sub/b ]")
    }

    @Test("an emptied directory removes nothing")
    func cleanup() throws {
        let edits = try edits(user: "rm -r *")
        #expect(edits.isCleared && edits.edits.isEmpty)
    }

    @Test("an edit is found among 20,000 files")
    func manyFiles() throws {
        try shell("mkdir -p user/modules; cd user/modules; seq 20000 | xargs touch")
        let listing = FileListing(
            directory: "", usedAt: 0, entries: FileState.all(in: top + "/user", known: [:]))
        try shell("echo 2 >user/modules/77")
        let current = try #require(FileState.all(in: top + "/user", known: listing.entries ?? [:]))
        let stored = try FileListing(canonical: listing.encoded())
        #expect(FileEdits(from: stored, to: current).edits.map(\.path) == ["modules/77"])
    }

    @Test("no damage to edits or a listing ends their readers")
    func mutations() throws {
        let property: Mutations.Property = (
            "file-edits",
            { bytes in
                if let edits = try? FileEdits(canonical: bytes) {
                    precondition((try? FileEdits(canonical: edits.encoded())) == edits)
                }
                if let listing = try? FileListing(canonical: bytes) {
                    precondition((try? FileListing(canonical: listing.encoded())) == listing)
                }
            }
        )
        let edits = try edits(user: "echo 2 >a")
        let listing = FileListing(
            directory: "/a", usedAt: 1, entries: FileState.all(in: top + "/user", known: [:]))
        try Mutations.check("file-edits", of: [property], from: [edits.encoded(), listing.encoded()])
    }
}
