import Foundation
import Testing

extension LaunchTests {
    /// A program inherits the same things as without mesh.
    @Suite("What a program inherits from its caller")
    struct GivenTests {
        /// Launches from a shell, which can pass bytes and descriptors that a test can't.
        private func shell(_ bench: Bench, _ script: String) throws -> Finished {
            try bench.start(["--"], wrapper: ["/bin/bash", "-c", script, "bash"]).finish()
        }

        @Test(
            "arguments, variables, directories and program names may contain bytes that aren't UTF-8",
            arguments: Caller.possible)
        func bytes(caller: Caller) throws {
            let bench = try Bench(caller)
            let script = """
                cd "$HOME/bin"; mkdir $'w\\xe9'; cd $'w\\xe9'; export V=$'v\\xff'
                printf '#!/bin/sh\\nprintf %%s "$1$V$PWD" | od -An -tx1 | tr -d " \\\\n"' >$'p\\xe9'; chmod +x $'p\\xe9'
                "$@" ./$'p\\xe9' $'a\\xe9\\n'; echo; PATH=$PWD:$PATH "$@" $'p\\xe9' b
                """
            let finished = try shell(bench, script)
            let rest = Array((bench.path("bin") + "/w").utf8) + [0xE9]
            func hex(_ bytes: [UInt8]) -> String { bytes.map { String(format: "%02x", $0) }.joined() }
            #expect(
                finished.lines == [
                    hex([0x61, 0xE9, 0x0A, 0x76, 0xFF] + rest), hex([0x62, 0x76, 0xFF] + rest),
                ], "\(finished.errors)")
        }

        @Test("more arguments than a configuration may hold", arguments: Caller.possible)
        func length(caller: Caller) throws {
            let bench = try Bench(caller)
            let script = """
                word=$(head -c 131000 /dev/zero | tr '\\0' x)
                "$@" sh -c 'echo $# ${#1} ${#9}' sh $word $word $word $word $word $word $word $word $word
                """
            let finished = try shell(bench, script)
            #expect(finished.output == "9 131000 131000\n", "\(finished.errors.prefix(500))")
        }

        @Test("pipes, files and devices stay open; sockets and directories don't", arguments: Caller.possible)
        func descriptors(caller: Caller) throws {
            let bench = try Bench(caller)
            let read = try shell(
                bench,
                "\"$@\" sh -c 'cat <&7; cat $1; ls /proc/self/fd' sh <(echo b) 7<<<a 8>/dev/null 9</etc")
            let numbers = read.lines.dropFirst(2).compactMap { Int($0) }
            #expect(read.lines.prefix(2) == ["a", "b"], "\(read.errors)")
            #expect(numbers.contains(7) && numbers.contains(8) && !numbers.contains(9))
            // 0 to 2, 7, 8, the substitution's, and the listing's own: none of mesh's.
            #expect(numbers.count == 7, "\(numbers)")
            #expect(read.errors.isEmpty, "\(read.errors)")
        }

        @Test(
            "closing an inherited socket causes a warning only if a variable shows that the program expects it",
            arguments: Caller.possible)
        func socket(caller: Caller) throws {
            let bench = try Bench(caller)
            let script = """
                import os, socket, sys
                ends = socket.socketpair(); os.dup2(ends[0].fileno(), 20)
                os.environ.update({sys.argv[1]: "20"}); os.execvp(sys.argv[2], sys.argv[2:])
                """
            func run(_ variable: String) throws -> Finished {
                try bench.start(
                    ["--", "sh", "-c", "ls /proc/self/fd"],
                    wrapper: ["/usr/bin/python3", "-c", script, variable]
                ).finish()
            }
            let expected = try run("NODE_CHANNEL_FD")
            #expect(expected.lines == ["0", "1", "2", "3"])
            #expect(expected.errors.contains("descriptor 20 is a socket"))
            let other = try run("OTHER")
            #expect(other.errors.isEmpty, "\(other.errors)")
        }

        @Test(
            "a pipe's reader sees end-of-file as soon as the program closes its end",
            arguments: Caller.possible)
        func pipeEnd(caller: Caller) throws {
            let bench = try Bench(caller)
            let script = """
                mkfifo "$HOME/run/f"; "$@" sh -c 'exec 5>&-; sleep 100' 5>"$HOME/run/f" & cat "$HOME/run/f"
                echo ended; kill $!; wait $!
                """
            #expect(try shell(bench, script).lines == ["ended"])
        }

        @Test(
            "the process id is the launcher's, so that no two runs have the same", arguments: Caller.possible)
        func processID(caller: Caller) throws {
            let bench = try Bench(caller)
            let running = try bench.start(["--", "sh", "-c", "echo $$"])
            let finished = running.finish()
            #expect(running.pid < 300 || finished.output == "\(running.pid)\n")
        }

        @Test(
            "a program that daemonizes gets a warning; short-lived children and failed programs get none",
            arguments: Caller.possible)
        func background(caller: Caller) throws {
            let bench = try Bench(caller)
            let daemon = try bench.script("sleep 100 &")
            #expect(daemon.end == .exited(0))
            #expect(daemon.errors.contains("killed a process that sh left behind (sleep)"))
            #expect(try bench.script("sleep 0.02 & true").errors.isEmpty)
            #expect(try bench.script("sleep 100 & exit 3").errors.isEmpty)
        }

        @Test("inside of a workload a launch is refused, with what to do there", arguments: Caller.possible)
        func nested(caller: Caller) throws {
            let bench = try Bench(caller)
            let launcher = bench.bin("mesh-launch").path(percentEncoded: false)
            let finished = try bench.run(["--", launcher, "--", "true"])
            #expect(finished.end == .exited(125))
            #expect(finished.errors.contains("inside another workload"))
            #expect(finished.errors.contains("without mesh-launch"))
        }
    }
}
