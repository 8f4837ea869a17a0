// `mesh exec`: further programs in a workload that runs.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled)
struct ExecTests {
    @Test(
        "a program started by mesh exec has the workload's namespaces, environment and privileges, and no more",
        arguments: Setting.all)
    func place(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            // The kernel's view of the workload's own program, and of one that `mesh exec` starts.
            let look = """
                readlink /proc/self/ns/user /proc/self/ns/mnt /proc/self/ns/net /proc/self/ns/pid
                grep -E '^(Uid|Gid|Cap|NoNewPrivs|SigBlk|SigIgn)' /proc/self/status
                pwd; echo "$HOME $OWN"; ls -A "$MESH_RUNTIME_DIR" "$MESH_STATE_DIR"; ls /proc/self/fd
                """
            let web = try mesh.launch(
                "web", environment: ["OWN": "its own"],
                command: ["sh", "-c", "(\(look)) >first 2>&1; echo looked; exec sleep 1000"])
            try await web.says("looked")
            let second = try await mesh.host("mesh", "exec", "web", "sh", "-c", "(\(look)) 2>&1")
            let first = try String(contentsOfFile: mesh.work + "/first", encoding: .utf8)
            #expect(second.isSuccess && second.output == first, "\(second)\(first)")
            let changed = try await mesh.host(
                "mesh", "exec", "-e", "OWN=changed", "--workdir", "/usr", "web", "sh", "-c", "pwd; echo $OWN")
            #expect(changed.output == "/usr\nchanged\n", "\(changed)")
            // The new process can't be inspected before it becomes the program, nor reach the process that started it.
            let above = try await mesh.host("mesh", "exec", "web", "cat", "/proc/1/environ")
            #expect(above.ending == .exited(1) && above.output.isEmpty, "\(above)")
        }
    }

    @Test("streams, exit codes and signals are the program's", arguments: Setting.pairs)
    func ends(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let web = try mesh.launch("web", command: ["sleep", "1000"])
            try await web.isReady()
            let file = try mesh.write("one\ntwo\n", to: "lines")
            let input = open(file, O_RDONLY | O_CLOEXEC)
            defer { close(input) }
            let counted = try await mesh.start(
                ["mesh", "exec", "-i", "web", "wc", "-l"], as: "wc", input: input
            ).outcome()
            #expect(counted.line == "2", "\(counted)")
            let both = try await mesh.host(
                "mesh", "exec", "web", "sh", "-c", "cat; echo out; echo err >&2; exit 7")
            #expect(both.ending == .exited(7) && both.output == "out\n" && both.error == "err\n", "\(both)")
            let killed = try await mesh.host("mesh", "exec", "web", "sh", "-c", "kill -TERM $$")
            #expect(killed.ending == .killed(SIGTERM), "\(killed)")

            for (words, code, reason) in [
                (["no-such-program"], 127, "was not found in the workload"),
                ([file], 126, "is not executable in the workload"),
                (["a program"], 127, "pass each argument separately"),
            ] as [([String], Int32, String)] {
                let refused = try await mesh.start(["mesh", "exec", "web"] + words, as: "exec").outcome()
                #expect(refused.ending == .exited(code) && refused.error.contains(reason), "\(refused)")
            }
            let nowhere = try await mesh.host("mesh", "exec", "--workdir", "/none", "web", "pwd")
            #expect(nowhere.ending == .exited(127) && nowhere.error.contains("/none"), "\(nowhere)")

            // A signal for the command is the program's, and so is the command's own end.
            let trap = "trap 'echo told; exit 3' TERM; echo begun; while :; do sleep 0.1; done"
            let told = try mesh.start(["mesh", "exec", "web", "sh", "-c", trap], as: "told")
            try await told.says("begun")
            #expect(try await told.end().ending == .exited(3))
            let left = try mesh.start(
                [
                    "mesh", "exec", "web", "sh", "-c",
                    "trap 'echo hung >\(mesh.work)/up; exit' HUP; echo begun; \(trap)",
                ],
                as: "left")
            try await left.says("begun\nbegun")
            try await left.end(SIGKILL)
            try await eventually("the program to be hung up on") { access(mesh.work + "/up", F_OK) == 0 }
        }
    }

    /// Runs, and has the keyboard.
    private func isInForeground(_ command: String, _ mesh: Mesh) async throws {
        try await eventually("\(command) in the foreground") {
            let listed = try await mesh.host("mesh", "exec", "web", "ps", "-eo", "stat=,args=")
            return listed.output.split(separator: "\n").contains {
                $0.hasPrefix("S") && $0.prefix { $0 != " " }.contains("+") && $0.hasSuffix(command)
            }
        }
    }

    @Test(
        "mesh exec -it provides a terminal with window size, control keys and job control",
        arguments: Setting.otherPairs)
    func terminal(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let web = try mesh.launch("web", command: ["sleep", "1000"])
            try await web.isReady()
            let terminal = try Terminal()
            terminal.give(to: mesh.person)
            let shell = try mesh.start(
                ["mesh", "exec", "-it", "-e", "PS1=there> ", "web", "bash", "--norc", "--noprofile", "-i"],
                as: "shell", terminal: terminal.path)
            try await terminal.expect("there> ")
            try terminal.resize(rows: 33, columns: 101)
            terminal.type("trap 'stty size' WINCH; stty size; tty; echo $TERM\n")
            try await terminal.expect("33 101")
            try await terminal.expect("/dev/pts/")
            try await terminal.expect("xterm")
            terminal.type("sleep 300\n")
            try await isInForeground("sleep 300", mesh)
            terminal.type("\u{1A}")
            try await terminal.expect("Stopped")
            terminal.type("fg\n")
            try await isInForeground("sleep 300", mesh)
            terminal.type("\u{03}")
            try await terminal.expect("^C")
            try await terminal.expect("there> ")
            terminal.type("exit 9\n")
            #expect(try await shell.outcome().ending == .exited(9))
            let piped = try await mesh.start(
                ["mesh", "exec", "-it", "web", "sh"], as: "piped",
                input: open("/dev/null", O_RDONLY | O_CLOEXEC)
            ).outcome()
            #expect(piped.ending == .exited(125) && piped.error.contains("use -i without -t"), "\(piped)")
        }
    }

    @Test(
        "mesh exec picks the first of several instances, and reports when the workload exits",
        arguments: Setting.one
    )
    func instances(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let first = try mesh.launch("web", environment: ["WHICH": "first"], command: ["sleep", "1000"])
            try await first.isReady()
            let id = try #require(try await first.instanceDirectory().split(separator: "/").last).prefix(8)
            let second = try mesh.launch("web", environment: ["WHICH": "second"], command: ["sleep", "1000"])
            try await second.isReady()
            let both = try await mesh.host("mesh", "exec", "web", "sh", "-c", "echo $WHICH")
            #expect(both.output == "first\n", "\(both)")
            let one = try await mesh.host("mesh", "exec", String(id), "sh", "-c", "echo $WHICH")
            #expect(one.output == "first\n", "\(one)")

            let long = try mesh.start(
                ["mesh", "exec", String(id), "sh", "-c", "echo begun; sleep 1000"], as: "long")
            try await long.says("begun")
            try await first.end()
            let ended = try await long.outcome()
            #expect(ended.ending == .exited(137) && ended.error.contains("workload exited"), "\(ended)")
            #expect(try await mesh.host("mesh", "exec", "web", "true").isSuccess)
            let none = try await mesh.host("mesh", "exec", "wbe", "true")
            #expect(none.ending == .exited(125) && none.error.contains("did you mean web?"), "\(none)")
        }
    }
}
