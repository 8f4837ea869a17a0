// Volumes that are filled from a file, which may be an outsider's.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled(.medium))
struct VolumeTests {
    private static let listing =
        "find . -type d -printf '%P|%m|%U:%G\\n' -o -printf '%P|%y|%m|%U:%G|%l|%s|%n\\n' | sort"

    /// A tree with all that a program may leave, packed as every release of mesh has packed volumes.
    private static let packing = """
        set -e; umask 022; cd "$1"; mkdir -p data/own data/closed
        echo alice >data/customers; chmod 600 data/customers; ln data/customers data/own/again
        cp "$(type -P true)" data/own/tool; chmod 4755 data/own/tool
        ln -s /etc/passwd data/whole; ln -s ../../.. data/up; mkfifo data/queue
        echo odd >"data/a
        b \\\\ c"; truncate -s 4M data/sparse; echo end >>data/sparse
        chmod 1777 data/own; chmod 000 data/closed
        [ "$2" = 1 ] || chown 33:33 data/own/tool data/queue; chmod 4755 data/own/tool
        tar --create --numeric-owner --acls --xattrs --gzip --file "$1/v-10:30.tar.gz" data
        cd data
        \(listing)
        """

    private func sorted(_ mesh: Mesh, _ directory: String) async throws -> String {
        try await mesh.host(
            "mesh-launch", "--inside-ids", "sh", "-c",
            "cd \"$1\"; \(VolumeTests.listing)", "sh", directory
        ).output
    }

    @Test("a backup comes back whole, for its owner alone, whatever the umask is", arguments: Setting.onVeth)
    func whole(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let ids = try await mesh.host("mesh-launch", "--inside-ids").output
            let packed = try await mesh.host(
                "mesh-launch", "--inside-ids", "bash", "-c", VolumeTests.packing, "bash", mesh.work,
                ids == "1\n" ? "1" : "")
            #expect(packed.isSuccess, "\(packed)")
            for (mask, name) in [("000", "one/db"), ("077", "two/db"), ("022", "one/db")] {
                let restored = try await mesh.host(
                    "sh", "-c", "umask \(mask); exec mesh volume restore \(name) v-10:30.tar.gz")
                #expect(restored.isSuccess, "\(mask): \(restored)")
                let directory = mesh.state + "/volumes/" + name
                #expect(try await sorted(mesh, directory) == packed.output, "\(mask)")
                for closed in [
                    mesh.state, mesh.state + "/volumes", (directory as NSString).deletingLastPathComponent,
                ] {
                    var status = stat()
                    #expect(stat(closed, &status) == 0 && status.st_mode & 0o7777 == 0o700, "\(closed)")
                }
                let left = try FileManager.default.contentsOfDirectory(
                    atPath: (directory as NSString).deletingLastPathComponent)
                // The last round replaces a volume, which is kept aside.
                #expect(left.sorted().map { $0.prefix(3) } == (mask == "022" ? ["db", "db@"] : ["db"]))
            }
            // This release's backup has the same contents.
            let again = try await mesh.host("mesh", "volume", "backup", "one/db", "again:1.tar")
            #expect(again.isSuccess, "\(again)")
            #expect(try await mesh.host("mesh", "volume", "restore", "three/db", "again:1.tar").isSuccess)
            #expect(try await sorted(mesh, mesh.state + "/volumes/three/db") == packed.output)
        }
    }

    @Test("an archive's top is the volume, unless it has a single entry and no ./")
    func layouts() async throws {
        try await Mesh.with(Setting.all[0]) { mesh in
            #expect(
                try await mesh.host("sh", "-c", "mkdir -p v/pgdata && : >v/pgdata/rows && : >v/dump.rdb")
                    .isSuccess)
            let layouts: [(members: String, entries: [String])] = [
                (".", ["dump.rdb", "pgdata"]), ("--exclude=dump.rdb .", ["pgdata"]),
                ("--exclude=pgdata .", ["dump.rdb"]),
                ("pgdata dump.rdb", ["dump.rdb", "pgdata"]), ("pgdata", ["rows"]),
            ]
            for (members, entries) in layouts {
                let restored = try await mesh.host(
                    "sh", "-c", "tar -C v -czf v.tgz \(members) && mesh volume restore shop/db v.tgz")
                #expect(restored.isSuccess, "\(members): \(restored)")
                #expect(
                    try FileManager.default.contentsOfDirectory(atPath: mesh.state + "/volumes/shop/db")
                        .sorted() == entries, "\(members)")
            }
        }
    }

    /// Each makes one archive that no volume can be filled from.
    private static let strange = """
        import io, sys, tarfile
        def pack(name, *parts):
            with tarfile.open(name + ".tar", "w") as archive:
                for path, kind, target in parts:
                    part = tarfile.TarInfo(path)
                    part.type, part.linkname, part.mode = kind, target, 0o755
                    if kind in (tarfile.CHRTYPE, tarfile.BLKTYPE): part.devmajor, part.devminor = 1, 5
                    part.size = 4 if kind == tarfile.REGTYPE else 0
                    archive.addfile(part, io.BytesIO(b"new\\n"))
        folder, link, hard, file = tarfile.DIRTYPE, tarfile.SYMTYPE, tarfile.LNKTYPE, tarfile.REGTYPE
        outside = sys.argv[1]
        pack("link", ("data", link, outside))
        pack("device", ("data", folder, ""), ("data/zero", tarfile.CHRTYPE, ""))
        pack("disk", ("data", folder, ""), ("data/disk", tarfile.BLKTYPE, ""))
        pack("queue", ("data", tarfile.FIFOTYPE, ""))
        pack("hard", ("data", folder, ""), ("data/x", hard, outside + "/secret"))
        pack("above", ("data", folder, ""), ("data/../../secret", file, ""))
        pack("through", ("data", folder, ""), ("data/x", link, outside), ("data/x/secret", file, ""))
        pack("empty")
        """

    @Test(
        "restoring an invalid archive is refused, and changes neither the volume nor a file outside it",
        arguments: Setting.onVeth)
    func outsiders(_ setting: Setting) async throws {
        try Skip.unlessInstalled("python3")
        try await Mesh.with(setting) { mesh in
            let outside = mesh.makeDirectory("outside")
            try mesh.write("old\n", to: "outside/secret")
            #expect(try await mesh.host("python3", "-c", VolumeTests.strange, outside).isSuccess)
            let good =
                "mkdir -p data && echo mine >data/file && tar cf good.tar data && mesh volume restore shop/db good.tar"
            #expect(try await mesh.host("sh", "-c", good).isSuccess)
            let volume = mesh.state + "/volumes/shop/db"
            for name in [
                "link", "device", "disk", "queue", "hard", "above", "through",
                "empty",
            ] {
                let refused = try await mesh.host("mesh", "volume", "restore", "shop/db", name + ".tar")
                #expect(
                    refused.ending == .exited(1) && refused.error.contains(name + ".tar"),
                    "\(name): \(refused)")
                #expect(try String(contentsOfFile: volume + "/file", encoding: .utf8) == "mine\n", "\(name)")
                #expect(
                    try String(contentsOfFile: outside + "/secret", encoding: .utf8) == "old\n", "\(name)")
                let left = try FileManager.default.contentsOfDirectory(atPath: mesh.state + "/volumes/shop")
                #expect(left == ["db"], "\(name)")
            }
        }
    }

    @Test(
        "a program is shown neither mesh's own files behind a volume that is a link, nor a device in one",
        arguments: Setting.onVeth)
    func inside(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try await ImageMaker(mesh: mesh).add("small")
            let volumes = mesh.state + "/volumes/default"
            let made = try await mesh.run(
                options: ["--image", "small", "--volume", "db:/db"], command: ["touch", "/db/file"])
            #expect(made.isSuccess, "\(made)")
            let elsewhere = mesh.makeDirectory("elsewhere")
            try mesh.write("there\n", to: "elsewhere/file")
            for (name, target) in [("disk", elsewhere), ("keys", mesh.state)] {
                #expect(symlink(target, volumes + "/" + name) == 0)
            }
            // A volume that its owner has moved to another disk still works.
            let moved = try await mesh.run(
                options: ["--image", "small", "--volume", "disk:/db"], command: ["cat", "/db/file"])
            #expect(moved.output == "there\n", "\(moved)")
            let keys = try await mesh.run(
                options: ["--image", "small", "--volume", "keys:/db"], command: ["ls", "/db"])
            #expect(
                keys.ending == .exited(125) && keys.error.contains("as a volume: it would bypass"), "\(keys)")
            guard geteuid() == 0, setting.starter == .root else { return }
            #expect(mknod(volumes + "/db/zero", S_IFCHR | 0o666, 0x105) == 0)
            chmod(volumes + "/db/zero", 0o666)
            let device = try await mesh.run(
                options: ["--image", "small", "--volume", "db:/db"], command: ["cat", "/db/zero"])
            #expect(!device.isSuccess && device.error.contains("Permission denied"), "\(device)")
        }
    }

    @Test(
        "a backup of a running database is whole, and has all owners, modes and links",
        arguments: Setting.onVeth)
    func running(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            #expect(
                try await mesh.host("mesh", "image", "import", try await Ledger.image(mesh), "ledger")
                    .isSuccess)
            let ids = try await mesh.host("mesh-launch", "--inside-ids").output
            let packed = try await mesh.host(
                "mesh-launch", "--inside-ids", "bash", "-c", VolumeTests.packing, "bash", mesh.work,
                ids == "1\n" ? "1" : "")
            #expect(
                try await mesh.host("mesh", "volume", "restore", "default/odd", "v-10:30.tar.gz").isSuccess)
            let out = mesh.makeDirectory("out")
            let volumes = ["data:/data", "odd:/srv", "\(out):/out"].flatMap { ["--volume", $0] }
            let ledger = try mesh.start(
                ["mesh-launch", "--name", "ledger", "--image", "ledger"] + volumes + ["--", "sh", "/ledger"],
                as: "ledger")
            var rows = 0
            for _ in 0..<(Effort.isLong ? 50 : 4) {
                try await eventually("more rows: \(ledger.error)") {
                    Ledger.acknowledged(in: out).count > rows
                }
                let before = Ledger.acknowledged(in: out).count
                let backup = try await mesh.host("mesh", "volume", "backup", "data", "data.tar", "--json")
                #expect(try JSON(parsing: backup.output)["consistent"].isTrue, "\(backup)")
                rows = try await Ledger.rows(inBackup: "data.tar", mesh)
                #expect(rows >= before)
            }
            #expect(try await mesh.host("mesh", "volume", "backup", "odd", "odd.tar").error == "")
            #expect(try await mesh.host("mesh", "volume", "restore", "default/again", "odd.tar").isSuccess)
            #expect(try await sorted(mesh, mesh.state + "/volumes/default/again") == packed.output)
            // The program has noticed nothing.
            #expect(try await ledger.end().isSuccess && ledger.error.isEmpty, "\(ledger.error)")
            _ = try await mesh.host(
                "mesh-launch", "--inside-ids", "rm", "-rf", mesh.state + "/volumes", "data")
        }
    }
}
