// Sends a request and its project's files to the host that `MESH_HOST` names.

import Applications
import ArgumentParser
import CLinuxShims
import Deployments
import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO

struct RemoteProject {
    let host: SSHHost
    let request: ProjectRequest
    let files: AppliedFiles
    let sender: ProjectSender

    /// - Parameter words: the command's arguments, which only a host of 0.3.0 gets.
    init(_ request: ProjectRequest, to host: SSHHost, words: [String]) throws {
        (self.host, self.request) = (host, request)
        files = try AppliedFiles(
            request.files, trustDomain: nil, selection: request.selection, isForOtherHost: true)
        // A refused service's files wouldn't be sent, and a host of 0.3.0 would delete them before it refused too.
        if request.installsFiles { try files.compose?.refuse(isForOtherHost: true) }
        sender = try ProjectSender(
            files.workloads, compose: files.compose,
            otherFiles: (files.manifests?.files ?? []) + [files.alerts?.source].compactMap { $0 },
            named: try request.namedFiles(), words: words, runs: request.needsSecrets)
        for note in sender.notes { Notices.send(Table.visible(note) + "\n") }
    }

    /// - Returns: the command's exit code and output; nil if the host has release 0.3.0, which has then received nothing.
    func send() throws -> (exitCode: Int32, output: [UInt8])? {
        var ends: [Int32] = [-1, -1]
        guard mesh_pipe(&ends) == 0 else { throw RemoteProject.startFailure }
        for end in ends { _ = fcntl(end, F_SETFL, 0) }
        defer { close(ends[0]) }
        let words: [String] = host.words(
            ofMesh: [ReceivedCommand.subcommand], probe: ReceivedCommand.probeOption, options: ["-T", "-C"])
        let started: (process: pid_t, pipe: Int32)? = ChildProcess(
            words, descriptors: [.copy(ends[1], to: STDOUT_FILENO)]
        )
        .spawn(piping: STDIN_FILENO)
        close(ends[1])
        guard let (process, input) = started else { throw RemoteProject.startFailure }
        guard RemoteProject.skipToMarker(ends[0]) else {
            close(input)
            let code: Int32 = exitCode(of: process)
            return code == 64 ? nil : (code == 0 ? 1 : code, [])
        }
        let sent: Result<Void, any Error>? = write([request.encoded()], to: input)
        let output: [UInt8] = FileBytes.read(ends[0], upTo: 1 << 30) ?? []
        let code: Int32 = exitCode(of: process)
        try sent?.get()
        return (code, output)
    }

    /// Sends the command's arguments with the project, as release 0.3.0 expects them.
    func sendWords() throws -> Int32 {
        let ssh = ChildProcess(
            host.words(ofMesh: [ReceivedCommand.earlierSubcommand], options: ["-T", "-C"]))
        guard let (process, input) = ssh.spawn(piping: STDIN_FILENO) else { throw RemoteProject.startFailure }
        let sent: Result<Void, any Error>? = write([], to: input)
        let code: Int32 = exitCode(of: process)
        try sent?.get()
        if code == 64, sent == nil {
            Notices.send("mesh: \(host.name) may have an earlier release; see mesh upgrade\n")
        }
        return code
    }

    private static var startFailure: CommandError {
        CommandError("ssh can't be started: \(errorText(errno))", fix: "check its permissions")
    }

    /// Passes the output of the login's scripts to standard error.
    ///
    /// - Returns: false if the output ends without the marker.
    private static func skipToMarker(_ descriptor: Int32) -> Bool {
        let marker: [UInt8] = ReceivedCommand.marker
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

    /// Writes these frames and the project, and closes the pipe.
    ///
    /// - Returns: nil if the other side has stopped reading, so that its own error tells the cause.
    private func write(_ frames: [[UInt8]], to pipe: Int32) -> Result<Void, any Error>? {
        let former: sig_t? = signal(SIGPIPE, SIG_IGN)
        defer {
            close(pipe)
            signal(SIGPIPE, former)
        }
        var isOpen: Bool = true
        func send(_ frame: [UInt8]) throws(CommandError) {
            isOpen = FileBytes.write(LengthPrefix.frame(frame), to: pipe)
            if !isOpen {
                throw CommandError("the connection to \(host.name) has ended", fix: "repeat the command")
            }
        }
        let result: Result<Void, any Error> = Result {
            for frame in frames { try send(frame) }
            try sender.write(by: send)
        }
        return isOpen ? result : nil
    }

    private func exitCode(of process: pid_t) -> Int32 {
        let code: Int32 = SSHHost.exitCode(of: ChildProcess.wait(for: process))
        if code == SSHHost.failureCode {
            Notices.send("mesh: ssh to \(host.name) has failed; typing the command again finishes it\n")
        }
        return code
    }
}
