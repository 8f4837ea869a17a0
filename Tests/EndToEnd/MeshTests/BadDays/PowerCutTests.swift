// A host's state directory lies on a file system in a file, which is shut down without a flush.

import Foundation
import Testing

@testable import Harness

@Suite(
    "A power cut", .scheduled(.long),
    .enabled(if: access("/dev/loop-control", W_OK) == 0, "needs loop devices"))
struct PowerCutTests {
    /// `FS_IOC_SHUTDOWN` with `FS_SHUTDOWN_FLAGS_NOLOGFLUSH`. Older kernels lack it for Btrfs, so the disk is copied first.
    private static let cut = """
        import errno, fcntl, os, struct, subprocess, sys
        state, disk = sys.argv[1:]
        try:
            fcntl.ioctl(os.open(state, os.O_RDONLY), 0x8004587D, struct.pack("I", 2))
        except OSError as error:
            if error.errno != errno.ENOTTY:
                raise
        subprocess.run(["cp", "--sparse=always", disk, disk + ".cut"], check=True)
        """

    private func powerCut(_ host: Host, disk: String) async throws {
        try await host.succeed(["python3", "-c", Self.cut, host.mesh.state, disk])
        await host.stopHard()
        let script = #"until umount "$1"; do sleep 0.1; done; mv "$2.cut" "$2"; mount -o "$3" "$2" "$1""#
        // Other hosts' mount namespaces still hold the former file system, and XFS refuses a second one with its id.
        let options = disk.hasSuffix("xfs") ? "loop,nouuid" : "loop"
        try await host.succeed(["sh", "-ec", script, "sh", host.mesh.state, disk, options])
    }

    @Test(
        "a moved volume's owners and modes, and a first start's addresses, survive a power cut",
        arguments: ["ext4", "xfs", "btrfs"])
    func acknowledged(type: String) async throws {
        try Skip.unlessInstalled("mkfs." + type)
        try await LocalNetwork.with("a", "b") { hosts in
            let (b, disk) = (hosts[1], hosts[1].mesh.directory + "/state." + type)
            let script =
                #"truncate -s 320M "$2"; mkfs.$3 -q "$2"; mkdir -p "$1"; mount -o loop "$2" "$1"; chmod 700 "$1""#
            try await b.succeed(["sh", "-ec", script, "sh", b.mesh.state, disk, type])
            var failure: (any Error)?
            do { try await check(hosts, disk: disk) } catch { failure = error }
            await b.stopHard()
            try await b.succeed(["umount", "--lazy", b.mesh.state])
            if let failure { throw failure }
        }
    }

    private func check(_ hosts: [Host], disk: String) async throws {
        let (a, b, site) = (hosts[0], hosts[1], try await DataHosts(hosts))
        let fill =
            "mkdir -p plain/d linked; touch plain/d/f plain/g; chmod 2750 plain/d; ln -s f linked/l; chown -hR 70:71 plain linked"
        try await site.shell(a, fill + "; echo true >start; chmod 755 start")
        try await site.apply(
            """
            services:
              plain: {\(DataHosts.idle), volumes: ['./plain:/db', './start:/start:ro']}
              linked: {\(DataHosts.idle), volumes: ['./linked:/db']}
            """, on: a)
        // The start of an image would sync the whole disk, and so hide a missing sync.
        try await site.type(a, "stop", "p/plain", "p/linked")
        let listing = "find . -printf '%p %m %U:%G\\n' | sort"
        for service in ["plain", "linked"] {
            let volume = try #require(try await site.volume(of: service, a)["volume"].text)
            let expected = try await site.shell(a, "cd \(service); \(listing)")
            try await site.type(a, "volume", "move", volume, "b")
            try await powerCut(b, disk: disk)
            #expect(try await site.shell(b, "cd \(b.mesh.state)/volumes/\(volume); \(listing)") == expected)
            try await b.boot()
            try await site.awaitAll()
        }

        // A power cut under 0.3.0 could leave a carried file with this mode.
        try await site.type(a, "restart", "p/plain")
        try await site.shell(b, "chmod 600 \(b.mesh.state)/volumes/p/file-*")
        try await site.type(a, "restart", "p/plain")
        #expect(try await site.inside("plain", "busybox stat -c %a /start", from: a) == "755")

        let range = "cat \(b.mesh.state)/addresses/default/new || true"
        let before = try await site.shell(b, "mesh-launch --name new --call other -- true; " + range)
        try await powerCut(b, disk: disk)
        #expect(try await site.shell(b, range) == before && !before.isEmpty)
    }
}
