// Commands watch the runner while they wait, and poll only one that can't be watched.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Watching the runner", .scheduled)
struct WatchTests {
    private static let client: String = #"""
        import os, select, socket, subprocess, threading, time
        path = os.environ["MESH_RUNTIME_DIR"] + "/runner/runner.sock"
        WATCH, REVISION, REFUSED = b"\x82\x10", b"\x82\x09", b"\x83\x03"
        def connect(to=path):
            peer = socket.socket(socket.AF_UNIX)
            peer.connect(to)
            return peer
        def send(peer, body): peer.sendall(len(body).to_bytes(4, "big") + body)
        def receive(peer):
            length = int.from_bytes(peer.recv(4, socket.MSG_WAITALL), "big")
            return peer.recv(length, socket.MSG_WAITALL) if length else b""

        """#

    /// Applies a program that ignores SIGTERM, and ends once the file `go` exists.
    private func applySlowProgram(in mesh: Mesh) async throws {
        let file = try mesh.write(
            """
            mesh: 1
            workload: slow
            command: [sh, -c, "trap '' TERM; touch begun; until test -e go; do sleep 0.1; done"]

            """, to: "slow.yaml")
        let applied = try await mesh.host("mesh", "apply", file)
        try #require(applied.isSuccess, "\(applied)")
        try await eventually("the program's start") { access(mesh.work + "/begun", F_OK) == 0 }
    }

    @Test(
        "a waiting command is silent until the change, and polls a runner that hangs up at a watch",
        arguments: [true, false])
    func command(knowsWatch: Bool) async throws {
        try await Mesh.with(Setting.one[0]) { mesh in
            try await applySlowProgram(in: mesh)
            // A proxy in front of the runner's socket notes the command's requests.
            let script = """
                knows_watch, times, watches = \(knowsWatch ? "True" : "False"), [], []
                os.rename(path, path + "2")
                listener = socket.create_server(path, family=socket.AF_UNIX)
                def relay(command):
                    with command, connect(path + "2") as runner:
                        while body := receive(source := select.select([command, runner], [], [])[0][0]):
                            if source is command: times.append(time.monotonic())
                            if body.startswith(WATCH):
                                watches.append(body)
                                if not knows_watch: return
                            send(runner if source is command else command, body)
                def serve():
                    while True: threading.Thread(target=relay, args=[listener.accept()[0]], daemon=True).start()
                threading.Thread(target=serve, daemon=True).start()
                removal = subprocess.Popen(["mesh", "rm", "slow"])
                while not (watches and (time.monotonic() - times[-1] > 1 if knows_watch else len(times) > 100)):
                    assert removal.poll() is None
                    time.sleep(0.05)
                before = len(watches)
                open("go", "w").close()
                assert removal.wait() == 0
                os.rename(path + "2", path)
                assert len(watches) > before if knows_watch else before == 1, watches
                """
            let outcome = try await mesh.host("python3", "-c", WatchTests.client + script)
            #expect(outcome.isSuccess, "\(outcome)")
        }
    }

    @Test("64 watchers keep no command out and all wake, and one more is refused")
    func limit() async throws {
        try await Mesh.with(Setting.one[0]) { mesh in
            try await applySlowProgram(in: mesh)
            let script = #"""
                watchers = []
                for _ in range(64):
                    watchers.append(peer := connect())
                    send(peer, WATCH + b"\0")
                    assert (answer := receive(peer)).startswith(REVISION), answer
                    send(peer, WATCH + answer[2:])
                send(extra := connect(), WATCH + b"\0")
                assert receive(extra).startswith(REFUSED)
                open("go", "w").close()
                subprocess.run(["mesh", "rm", "slow"], check=True)
                assert all(receive(peer).startswith(REVISION) for peer in watchers)
                """#
            let outcome = try await mesh.host("python3", "-c", WatchTests.client + script)
            #expect(outcome.isSuccess, "\(outcome)")
        }
    }

    @Test("heartbeats wake no watcher, and a host's death does")
    func heartbeats() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let invitation = try await hosts[0].type("apply", "--invite", "1", try hosts[0].sleeper("idle"))
            try await hosts[1].type("join", invitation.code)
            try await hosts[0].type("hosts", "cordon", "b")
            let script = #"""
                send(peer := connect(), WATCH + b"\0")
                def follow(): send(peer, WATCH + receive(peer)[2:])
                while select.select([peer], [], [], 4)[0]: follow()
                print("quiet", flush=True)
                # The list of hosts ends with whether b is alive, and for how many seconds a dead one has been silent.
                while True:
                    follow()
                    send(asking := connect(), b"\x81\x09")
                    if receive(asking)[-2] == 0xf4: break
                """#
            let watcher = try hosts[0].start(["python3", "-c", WatchTests.client + script], as: "watcher")
            try await watcher.says("quiet")
            await hosts[1].kill()
            let outcome = try await watcher.outcome()
            #expect(outcome.isSuccess, "\(outcome)")
        }
    }

    @Test("commands wait for the runner of 0.2.0")
    func releasedRunner() async throws {
        try await LocalNetwork.with("a") { hosts in
            let host = hosts[0]
            try await host.installSecondRelease()
            try await host.install(try Executables.directory.get(), names: ["mesh"])
            #expect(try await host.type("apply", try host.sleeper("idle")).contains("default/idle: running"))
            try await host.type("rm", "idle")
            #expect(try await host.launchers().isEmpty)
        }
    }
}
