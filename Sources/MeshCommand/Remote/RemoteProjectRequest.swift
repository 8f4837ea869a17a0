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
import Workloads

struct RemoteProjectRequest {
    let host: SSHHost
    let request: ParsedProjectCommand
    @Boxed private(set) var files: ApplyInputFiles
    let sender: ProjectSender

    /// - Parameter words: the original command-line arguments. They are sent with the project, but only a host on release 0.3.0
    ///   uses them.
    init(_ request: ParsedProjectCommand, to host: SSHHost, words: [String]) throws {
        (self.host, self.request) = (host, request)
        let files = try ApplyInputFiles(
            request.files, trustDomain: nil, selection: request.selectionWithOverrides, isForOtherHost: true)
        self.files = files
        try PoolSelection.requirePool(of: files.compose, on: host, request.paths)
        // Reject unsupported services before sending. The files of such services wouldn't be sent, and a host on release 0.3.0
        // would delete its copies of them before it rejects the project.
        if request.installsFiles { try files.compose?.validate(isForOtherHost: true) }
        var sender = try ProjectSender(
            files.workloads, compose: files.compose,
            otherFiles: (files.manifests?.files ?? []) + [files.alerts?.source].compactMap { $0 },
            named: try request.absoluteInputFilePaths(of: files.compose), words: words,
            runs: request.needsSecrets)
        if request.verb == .restart { sender.omitWritableBindMountContents() }
        self.sender = sender
        for note in sender.notes { UserNotices.send(Table.sanitized(note) + "\n") }
    }

    /// Sends the project's read-only files before a restart, so that the restart picks up local edits as it would on a single machine.
    static func sendEditedFilesBeforeRestart(for given: ParsedProjectCommand, to host: SSHHost) throws {
        var request = ParsedProjectCommand(
            verb: .restart, selection: given.selection, directories: given.directories)
        request.services = given.services
        guard let compose = try? request.readCompose(), compose.workloads.contains(where: \.hasReadOnlyFiles)
        else {
            return
        }
        guard try RemoteHostQueries.projects(of: host) != nil else {
            return UserNotices.send(
                "warning: \(host.name) has an earlier release, so only up -d sends edits of mounted files\n")
        }
        let code: Int32 =
            try RemoteProjectRequest(request, to: host, words: []).sendRequestAndFiles()?.exitCode ?? 1
        guard code == 0 else { throw ExitCode(ExitCodes.exitCodeAdjustedForCompose(code)) }
    }

    /// Sends the request and the project's files, and returns the remote command's exit code and output. Returns nil, without
    /// sending anything, if the host runs release 0.3.0.
    func sendRequestAndFiles() throws -> (exitCode: Int32, output: [UInt8])? {
        var sent: Result<Void, any Error>?
        let found: (exitCode: Int32, output: [UInt8])? = try host.runInternalSubcommandRemotely(
            RemoteProjectCommandHandler.subcommand
        ) {
            sent = write([request.encoded()], to: $0)
        }
        try sent?.get()
        return found
    }

    /// Sends the command's arguments with the project, as release 0.3.0 expects them.
    func sendLegacyRequest() throws -> Int32 {
        let ssh = ChildProcess(
            host.commandLine(ofMesh: [RemoteProjectCommandHandler.earlierSubcommand], options: ["-T", "-C"]))
        guard let (process, input) = ssh.spawnWithPipe(onStandardStream: STDIN_FILENO) else {
            throw SSHHost.startFailure
        }
        var sent: Result<Void, any Error>?
        SSHHost.writeAndClose(input) { sent = write([], to: $0) }
        let code: Int32 = host.exitCode(ofProcess: process)
        try sent?.get()
        if code == 64, sent == nil {
            UserNotices.send("mesh: \(host.name) may have an earlier release; see mesh upgrade\n")
        }
        return code
    }

    /// Writes `frames` and then the project to the pipe.
    ///
    /// - Returns: nil if the remote side has stopped reading, so that its own error message explains the cause.
    private func write(_ frames: [[UInt8]], to pipe: Int32) -> Result<Void, any Error>? {
        var isOpen: Bool = true
        func send(_ frame: [UInt8]) throws(CommandError) {
            isOpen = FileBytes.write(LengthPrefix.frame(frame), to: pipe)
            if !isOpen {
                throw CommandError("the connection to \(host.name) was closed", fix: "repeat the command")
            }
        }
        let result: Result<Void, any Error> = Result {
            for frame in frames { try send(frame) }
            try sender.writeFrames(using: send)
        }
        return isOpen ? result : nil
    }
}

extension WorkloadToApply {
    /// Whether the workload reads files of the project that a user may edit.
    fileprivate var hasReadOnlyFiles: Bool {
        !inputFiles.isEmpty
            || configuration.images.flatMap(\.volumes).contains { volume in
                guard volume.isReadOnly, case .path(let path) = volume.source else { return false }
                return !MountRoleAssigner.isSystemPath(
                    path, isReadOnly: true, isInProject: path.isWithin(path: spec.directory))
            }
    }
}
