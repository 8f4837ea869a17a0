import Foundation
import Testing

extension LaunchTests {
    @Suite("An executable that is touched between its hash and its start")
    struct ChangedExecutableTests {
        /// `shell` is a program, `link` leads to it, and `script` has it as its interpreter.
        private func launch(_ name: String, during change: String) throws -> Finished {
            let bench = try Bench(.user)
            func run(_ script: String) throws {
                let done = try Running(
                    ["/bin/sh", "-ec", script], environment: ["PATH": "/usr/bin:/bin"],
                    directory: bench.path("")
                ).finish()
                try #require(done.end == .exited(0), "\(done.errors)")
            }
            try run(
                #"""
                cp /bin/sh shell; ln -s shell link
                printf '#!%s/shell\nexit 7\n#%300s\n' "$PWD" "" >script; chmod 755 shell script
                """#)
            try bench.setMode("held")
            let running = try bench.start(["--", bench.path(name), "-c", "exit 7"])
            // The sidecar's first message has the digest.
            try #require(Deadline.poll { bench.messages(1).count == 1 })
            try run(change)
            try bench.setMode("ready")
            return running.finish()
        }

        @Test(
            "an executable runs if only its links or its mode changed after hashing",
            arguments: ["shell", "link", "script"])
        func linked(name: String) throws {
            let finished = try launch(name, during: "ln shell second; chmod 555 script")
            #expect(finished.end == .exited(7), "\(finished.errors)")
        }

        @Test(
            "the hashed executable runs even if another program takes its name", arguments: ["shell", "link"])
        func replaced(name: String) throws {
            let finished = try launch(name, during: "cp /bin/true new; mv new shell")
            #expect(finished.end == .exited(7), "\(finished.errors)")
        }

        @Test(
            "an executable that is modified after hashing is refused, even with its former size and mtime",
            arguments: [("shell", "shell"), ("link", "shell"), ("script", "script"), ("script", "shell")])
        func written(name: String, file: String) throws {
            let change = """
                touch -r \(file) before
                printf X | dd of=\(file) bs=1 seek=$(($(stat -c %s \(file)) - 1)) conv=notrunc
                touch -r before \(file)
                """
            let finished = try launch(name, during: change)
            #expect(finished.end == .exited(126))
            #expect(finished.errors.contains("changed during startup"), "\(finished.errors)")
        }
    }
}
