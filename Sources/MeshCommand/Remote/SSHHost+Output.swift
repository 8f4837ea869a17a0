// Separates a remote command's output from that of the login scripts, which is redirected to standard error.

import CLinuxShims
import Glibc
import HostSupport
import Identity
import SystemIO

extension SSHHost {
    /// The marker that is printed directly before the remote command's own output.
    static let marker: String = "\u{1}mesh output\n"

    var earlierReleaseError: CommandError {
        CommandError(
            "\(name) has an earlier release, which doesn't support this command; nothing was changed",
            fix: "use only the mesh commands and options of that release, or see mesh upgrade", exitCode: 64)
    }

    static var startFailure: CommandError {
        CommandError("cannot start ssh: \(errorText(errno))", fix: "check its permissions")
    }

    /// Runs a hidden `mesh` subcommand on the remote host. `write` receives a pipe to the subcommand's standard input.
    ///
    /// - Returns: the exit code and the output. Nil if the host doesn't support the subcommand, as with mesh 0.3.0, in which case
    ///   no input was sent.
    func runInternalSubcommandRemotely(
        _ subcommand: String, endsWithConnection: Bool = false, write: (_ pipe: Int32) -> Void
    )
        throws -> (exitCode: Int32, output: [UInt8])?
    {
        let ends: [Int32] = try SSHHost.makeBlockingPipe()
        defer { close(ends[0]) }
        let words: [String] = commandLine(
            ofMesh: [subcommand],
            variables: RemoteCommand.remoteEnvironment(endingWithConnection: endsWithConnection),
            probe: RemoteProjectCommandHandler.probeOption, marksOutput: true, options: ["-T", "-C"])
        let started: (process: pid_t, pipe: Int32)? = ChildProcess(
            words, descriptors: [.copy(ends[1], to: STDOUT_FILENO)]
        )
        .spawnWithPipe(onStandardStream: STDIN_FILENO)
        close(ends[1])
        guard let (process, input) = started else { throw SSHHost.startFailure }
        guard SSHHost.divertLoginOutputUntilMarker(from: ends[0]) else {
            close(input)
            let code: Int32 = exitCode(ofProcess: process)
            // The fallback for earlier releases would send the project's files to a host outside the pool.
            if code == 64, let pool {
                throw CommandError(
                    "\(name) has stopped answering as a host of the pool \(pool)",
                    fix: "check that destination, and repeat the command")
            }
            return code == 64 ? nil : (code == 0 ? 1 : code, [])
        }
        SSHHost.writeAndClose(input, write)
        let output: [UInt8] = FileBytes.read(ends[0], upTo: 1 << 30) ?? []
        return (exitCode(ofProcess: process), output)
    }

    /// Calls `write` with SIGPIPE ignored, because the pipe's reader may exit early, and then closes the pipe.
    static func writeAndClose(_ pipe: Int32, _ write: (Int32) -> Void) {
        let former: sig_t? = signal(SIGPIPE, SIG_IGN)
        write(pipe)
        close(pipe)
        signal(SIGPIPE, former)
    }

    func exitCode(ofProcess process: pid_t) -> Int32 {
        let code: Int32 = SSHHost.exitCode(ofWaitStatus: ChildProcess.wait(for: process))
        if code == SSHHost.failureCode {
            UserNotices.send("mesh: ssh to \(name) has failed; run the command again to complete it\n")
        }
        return code
    }

    /// Runs `body` with standard output filtered, so that only the bytes after `marker` are passed on. Standard output is closed
    /// afterwards.
    static func filteringOutLoginScriptOutput(_ body: () throws -> Int32) throws -> Int32 {
        let ends: [Int32] = try makeBlockingPipe()
        let filter: pid_t? = ChildProcess.fork(parentDeathSignal: SIGKILL) {
            close(ends[1])
            close(STDIN_FILENO)
            guard divertLoginOutputUntilMarker(from: ends[0]) else { return 0 }
            var buffer = [UInt8](repeating: 0, count: 1 << 16)
            while true {
                let count: Int = read(ends[0], &buffer, buffer.count)
                if count < 0, errno == EINTR { continue }
                guard count > 0 else { return 0 }
                if ExitCodes.exitCode(of: { try StandardOutput.write(Array(buffer[..<count])) }) != 0 {
                    return 1
                }
            }
        }
        guard let filter else { throw startFailure }
        dup2(ends[1], STDOUT_FILENO)
        for end in ends { close(end) }
        let code: Int32 = try body()
        close(STDOUT_FILENO)
        // Report the filter's failure too, so that output that couldn't be written, as on a full disk, doesn't look like a success.
        let filterCode: Int32 = exitCode(ofWaitStatus: ChildProcess.wait(for: filter))
        return code == 0 ? filterCode : code
    }

    private static func makeBlockingPipe() throws(CommandError) -> [Int32] {
        var ends: [Int32] = [-1, -1]
        guard mesh_pipe(&ends) == 0 else { throw startFailure }
        for end in ends { _ = fcntl(end, F_SETFL, 0) }
        return ends
    }

    /// Reads up to the end of `marker`, and copies the preceding bytes to standard error. Returns false if the output ends
    /// without the marker.
    private static func divertLoginOutputUntilMarker(from descriptor: Int32) -> Bool {
        let marker: [UInt8] = Array(marker.utf8)
        var (skipped, byte): ([UInt8], UInt8) = ([], 0)
        defer { _ = FileBytes.write(skipped, to: STDERR_FILENO) }
        while !skipped.suffix(marker.count).elementsEqual(marker) {
            let count: Int = read(descriptor, &byte, 1)
            guard count > 0 || count < 0 && errno == EINTR else { return false }
            if count > 0 { skipped.append(byte) }
        }
        skipped.removeLast(marker.count)
        return true
    }
}
