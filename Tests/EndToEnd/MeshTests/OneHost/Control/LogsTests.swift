// The output of a program without a terminal, in files of its own: `log: 10mb` and `mesh logs`.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled)
struct LogsTests {
    @Test(
        "both streams and the end are there while it runs, after it, and after the next start",
        arguments: Setting.pairs)
    func life(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let config = try mesh.write(
                "mesh: 1\nworkload: job\nlog: 10mb\ndatapath: \(mesh.datapath.rawValue)\n", to: "job.yaml")
            func start(_ script: String) throws -> Running {
                try mesh.launch(options: ["--config", config], command: ["sh", "-c", script])
            }
            let first = try start("echo begun; echo trouble >&2; printf 'name? '; sleep 300")
            try await eventually("what it has said") {
                let logs = try await mesh.host("mesh", "logs", "job")
                return logs.output.contains("begun") && logs.output.contains("name? ")
                    && logs.output.contains("trouble\n")
            }
            let follower = try mesh.start(["mesh", "logs", "-f", "--tail", "0", "job"], as: "logs")
            try await first.end(SIGTERM)
            let followed = try await follower.outcome()
            #expect(followed.error.contains("mesh: ended with signal 15"), "\(followed)")
            #expect(first.output.isEmpty && first.error.isEmpty, "\(first.output)\(first.error)")

            let second = try await start("echo again; exit 3").outcome()
            #expect(second.ending == .exited(3))
            let logs = try await mesh.host("mesh", "logs", "job")
            #expect(logs.output.hasSuffix("again\n") && logs.output.contains("begun\n"), "\(logs)")
            #expect(logs.error == "mesh: ended with signal 15\nmesh: ended with exit code 3\n", "\(logs)")
            let last = try await mesh.host("mesh", "logs", "job", "-n", "1", "--timestamps")
            #expect(last.line.wholeMatch(of: /\d{4}-\d\d-\d\dT[0-9:.]{12}Z again/) != nil, "\(last)")
            let files = try FileManager.default.contentsOfDirectory(atPath: mesh.state + "/logs/default/job")
            #expect(files == ["0"])
        }
    }

    @Test("a terminal's output stays with the terminal", arguments: Setting.one)
    func terminal(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let terminal = try Terminal()
            terminal.give(to: mesh.person)
            let client = try mesh.launch(
                "client", options: ["--log", "file"], terminal: terminal.path,
                command: ["sh", "-c", "tty; echo hi"])
            try await terminal.expect("/dev/pts/")
            try await terminal.expect("hi")
            _ = try await client.outcome()
            let logs = try await mesh.host("mesh", "logs", "client")
            #expect(logs.ending == .exited(1) && logs.error.contains("--log 10mb"), "\(logs)")
        }
    }

    @Test(
        "100 MB of binary output is logged intact, and a smaller log keeps only the newest part",
        arguments: Setting.one)
    func bulk(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let script = """
                import hashlib, os, random, sys
                data = random.Random(7).randbytes(1 << 20) * 100
                sys.stdout.buffer.write(data)
                sys.stdout.flush()
                print(hashlib.sha256(data).hexdigest(), file=sys.stderr)
                """
            for (size, isAll) in [("100mb", true), ("1mb", false)] {
                let name = "bulk" + size
                let outcome = try await mesh.run(
                    name, options: ["--log", size], command: try mesh.python("bulk", script))
                #expect(outcome.isSuccess, "\(outcome)")
                let sum = try await mesh.host("sh", "-c", "mesh logs --only stdout \(name) | sha256sum")
                let told = try await mesh.host("mesh", "logs", "--only", "stderr", name)
                #expect((sum.output.prefix(64) == told.output.prefix(64)) == isAll, "\(sum) \(told)")
                #expect(told.error == "mesh: ended with exit code 0\n")
            }
            let directory = mesh.state + "/logs/default/bulk1mb/0"
            let sizes = try FileManager.default.contentsOfDirectory(atPath: directory).map {
                try FileManager.default.attributesOfItem(atPath: "\(directory)/\($0)")[.size] as? Int ?? 0
            }
            #expect(sizes.count == 6 && sizes.allSatisfy { $0 <= 1 << 20 }, "\(sizes)")
        }
    }

    @Test(
        "a full disk loses log output and reports the loss, but never stops the program",
        arguments: [Setting(.veth, .root)])
    func full(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            // A disk of 128 KiB, in a mount namespace of the test's own.
            let script = """
                mkdir -p "$MESH_STATE_DIR/logs" && chmod 700 "$MESH_STATE_DIR"
                mount -t tmpfs -o size=128k,mode=700 none "$MESH_STATE_DIR/logs" || exit 9
                head -c 90000 /dev/zero > "$MESH_STATE_DIR/logs/filler"
                mkfifo go
                mesh-launch --name full --log 10mb -- sh -c '
                    echo begun; head -c 300000 /dev/zero | tr "\\0" x; echo; read line; echo after; exit 4' < go 2> told &
                exec 3> go
                until grep -q "discarding output" told; do sleep 0.1; done
                rm "$MESH_STATE_DIR/logs/filler"
                echo go >&3
                wait $!
                echo "code $?"
                mesh logs full 2>&1
                """
            let outcome = try await mesh.host("unshare", "-m", "sh", "-c", script)
            for part in [
                "code 4\n", "mesh: lost ", "No space left on device\n", "after\n", "ended with exit code 4\n",
            ] {
                #expect(outcome.output.contains(part), "\(part) isn't in \(outcome)")
            }
        }
    }
}
