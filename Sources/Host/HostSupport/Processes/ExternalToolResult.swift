// Runs external programs, such as skopeo, umoci, curl and system tools, and captures their output.

import CLinuxShims
import Glibc
import SystemIO

package struct ExternalToolResult {
    package let status: Int32
    /// The program's standard output; empty if that was shown to the user.
    package let output: [UInt8]
    package let errorOutput: String

    package var hasSucceeded: Bool { status == 0 }

    /// A pipe that replaces one of the program's standard streams, and the closure that serves its other end.
    package struct Pipe {
        let stream: Int32
        let serve: (Int32) throws(CommandError) -> Void

        package init(_ stream: Int32, serve: @escaping (Int32) throws(CommandError) -> Void) {
            self.stream = stream
            self.serve = serve
        }
    }

    /// Runs a program to completion.
    ///
    /// - Parameters:
    ///   - words: the program's name, which is searched on the PATH, and its arguments.
    ///   - isShown: whether the program's standard output goes to this process's standard error, so that it can show progress there.
    ///   - hasStalled: called every second, but not while `pipe` is being served. The program is killed if it returns true.
    package static func run(
        _ words: [String], isShown: Bool = false, through pipe: Pipe? = nil, hasStalled: (() -> Bool)? = nil
    ) throws(CommandError) -> ExternalToolResult {
        let output = mesh_memory_file("output")
        let errorOutput = mesh_memory_file("complaints")
        defer { for file in [output, errorOutput] where file >= 0 { close(file) } }
        let child = ChildProcess(
            words,
            descriptors: [
                .null(STDIN_FILENO), .copy(isShown ? STDERR_FILENO : output, to: STDOUT_FILENO),
                .copy(errorOutput, to: STDERR_FILENO),
            ])
        let process: pid_t
        var served: Result<Void, CommandError> = .success(())
        if let pipe {
            guard let started = child.spawnWithPipe(onStandardStream: pipe.stream) else {
                throw errorForFailedSpawn(of: words[0], errorCode: errno)
            }
            process = started.process
            let former = signal(SIGPIPE, SIG_IGN)
            served = Result { () throws(CommandError) in try pipe.serve(started.pipe) }
            signal(SIGPIPE, former)
            close(started.pipe)
        } else {
            guard let started = child.spawn() else {
                throw errorForFailedSpawn(of: words[0], errorCode: errno)
            }
            process = started
        }
        let status: Int32 =
            hasStalled.map { ChildProcess.wait(for: process, killingIf: $0) }
            ?? ChildProcess.wait(for: process)
        try served.get()
        return ExternalToolResult(
            status: status, output: try readCapturedOutput(output),
            errorOutput: String(decoding: try readCapturedOutput(errorOutput), as: UTF8.self))
    }

    private static func readCapturedOutput(_ file: Int32) throws(CommandError) -> [UInt8] {
        lseek(file, 0, SEEK_SET)
        return try FileContent.read(file, named: "a program's output", atMost: 64 << 20)
    }

    private static func errorForFailedSpawn(of program: String, errorCode code: Int32) -> CommandError {
        guard code == ENOENT else {
            return CommandError(
                "cannot start \(program): \(errorText(code))", fix: "check its permissions")
        }
        return CommandError(
            "images need \(program), which isn't installed", fix: "as root: apt install skopeo umoci")
    }
}
