import Testing

@testable import Harness

@Suite("Launches don't restart the node in a loop", .scheduled)
struct NodeReplacementTests {
    @Test("a unit's node is left alone, whatever its limits are")
    func unit() async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            try a.mesh.write(
                "#!/bin/sh\necho >>/run/starts; ulimit -t 1000; setsid -f mesh-node </dev/null >/dev/null 2>&1\n",
                to: "stub/systemctl", mode: 0o755)
            // The unit serves only the usual directories, which are private mounts here.
            let script = """
                for top in /run /var/lib /var/cache /usr/local/lib; do mount -t tmpfs -o mode=755 own $top; done
                mkdir -p /run/systemd/private /usr/local/lib/systemd/system; touch /usr/local/lib/systemd/system/mesh-node.service
                export PATH=$PWD/stub:$PATH; unset $(env | grep -o '^MESH_[A-Z]*_DIR')
                for turn in 1 2 3; do mesh-launch -- true; done
                wc -l </run/starts
                """
            let outcome = try await a.start(["unshare", "-m", "sh", "-ec", script], as: "sh").outcome()
            await a.kill()
            #expect(outcome.line == "1", "\(outcome)")
        }
    }

    @Test(
        "launches whose limits differ in both directions replace it three times at most",
        arguments: Setting.one)
    func bound(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            var nodes: Set<Int?> = []
            for limit in Array(repeating: ["-t 1000", "-f 1000000"], count: 4).joined() {
                let outcome = try await mesh.host("sh", "-c", "ulimit \(limit); exec mesh-launch -- true")
                #expect(outcome.isSuccess, "\(outcome)")
                nodes.insert(mesh.nodeProcess())
            }
            #expect(nodes.count == 4)
        }
    }
}
