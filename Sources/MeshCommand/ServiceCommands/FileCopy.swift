// Implements `mesh cp` by piping between the local tar and a `FileTransfer`, which `mesh exec` runs in the workload on any host.
//
// Unless it comes from standard input, the stream passes through a `TarFilter`, because a workload isn't trusted. A workload
// controls its own files. Under an earlier release, the workload also controls the tar program that packs them.

import Glibc
import HostSupport
import SystemIO
import Workloads

/// A source or a destination of `mesh cp`.
struct CopyLocation {
    /// The workload that contains the path, or nil for a local path.
    var workload: String?
    let path: String

    /// Parses `NAME:PATH` or a local path. As with docker, a local path that contains a colon must start with `/` or `.`.
    init(_ text: String) {
        guard let colon = text.firstIndex(of: ":"), !text.hasPrefix("/"), !text.hasPrefix(".") else {
            (workload, path) = (nil, text)
            return
        }
        let rest: Substring = text[colon...].dropFirst()
        (workload, path) = (String(text[..<colon]), rest.hasPrefix("/") ? String(rest) : "/" + rest)
    }

    var isStream: Bool { workload == nil && path == "-" }
    private var last: String { path.split(separator: "/").last.map(String.init) ?? "." }
    /// The last path component, or nil if the path refers to a directory's contents, as `DIR/.` does.
    var name: String? { [".", ".."].contains(last) ? nil : last }
    var parent: String {
        guard name != nil else { return path }
        let directory: String = path.split(separator: "/").dropLast().joined(separator: "/")
        return path.hasPrefix("/") ? "/" + directory : directory.isEmpty ? "." : directory
    }
}

struct FileCopy {
    private let source: CopyLocation
    let destination: CopyLocation
    private let title: (source: String, destination: String)
    var followsLink: Bool = false
    var keepsOwners: Bool = false
    /// Whether a tar stream that is written to standard output uses `TarFilter.Options.hasBareNames`.
    var hasBareNames: Bool = false
    var execOptions: [String] = []

    init(from source: String, to destination: String) throws(CommandError) {
        (self.source, self.destination, title) = (
            CopyLocation(source), CopyLocation(destination), (source, destination)
        )
        guard (self.source.workload == nil) != (self.destination.workload == nil) else {
            throw CommandError(
                "one argument must be NAME:PATH, and the other a local path", fix: "see mesh cp --help",
                exitCode: 64)
        }
    }

    /// Performs the copy once per instance.
    ///
    /// - Parameter instances: the instance names that replace the workload's name in the source or the destination.
    func copyFiles(forInstances instances: [String]) throws {
        guard !source.isStream || instances.count == 1 else {
            throw CommandError(
                "standard input can't be copied into \(instances.count) replicas",
                fix: "choose one with --index")
        }
        for instance in instances {
            var (from, to): (CopyLocation, CopyLocation) = (source, destination)
            if from.workload == nil { to.workload = instance } else { from.workload = instance }
            try copyFiles(from: from, to: to)
        }
    }

    private func copyFiles(from named: CopyLocation, to: CopyLocation) throws {
        if named.isStream {
            return try checkExitStatuses([try tarProcess(.unpack, in: to.path, at: to).run() ?? -1])
        }
        // Resolve the source link here, because tar's own option would also follow all links inside the directory.
        let from: CopyLocation =
            followsLink && named.workload == nil && named.name != nil
            ? CopyLocation(FilePath.resolvingSymlinks(named.path)) : named
        var options = TarFilter.Options(name: from.name.map { Array($0.utf8) })
        options.hasBareNames = hasBareNames && to.isStream
        guard try !named.path.hasSuffix("/") || self.isDirectory(from.path, at: from) else {
            throw CommandError(
                "\(title.source) isn't a readable directory",
                fix: "check the path; omit the trailing / for a file")
        }
        guard !to.isStream else { return try pipeThroughFilter(from, options, to: nil) }
        let isDirectory: Bool = try self.isDirectory(to.path, at: to)
        guard
            try isDirectory || !to.path.hasSuffix("/") || from.name == nil
                || self.isDirectory(from.path, at: from)
        else {
            throw CommandError("there is no directory \(title.destination)", fix: "create it first")
        }
        let directory: String = isDirectory ? to.path : to.parent
        let name: String? = isDirectory ? named.name : to.name
        if !isDirectory || name != from.name { options.newName = name.map { Array($0.utf8) } }
        if to.workload == nil {
            FileCopy.restrictExtraction(into: directory, options: &options)
        } else if isDirectory, FileStatus(from.path, followsLink: from.name == nil)?.isDirectory == true {
            let exists: Bool = try name.map { try self.isDirectory("\(to.path)/\($0)", at: to) } ?? true
            options.hasDirectory = { exists && $0.count == (from.name == nil ? 0 : 1) }
        }
        try pipeThroughFilter(from, options, to: try tarProcess(.unpack, in: directory, at: to))
    }

    /// Sets the safety rules for files that are copied from a workload into a local directory.
    private static func restrictExtraction(into directory: String, options: inout TarFilter.Options) {
        options.dropsPrivileges = true
        func fileType(of path: TarFilter.Path) -> mode_t? {
            let bytes: [UInt8] = Array(([Array(directory.utf8)] + path).joined(separator: "/".utf8))
            var status = stat()
            let exists: Bool = lstat(bytes.map { CChar(truncatingIfNeeded: $0) } + [0], &status) == 0
            return exists ? status.st_mode & S_IFMT : nil
        }
        options.hasDirectory = { $0.isEmpty || fileType(of: $0) == S_IFDIR }
        options.hasFile = { fileType(of: $0) == S_IFREG }
        // Reject a top-level entry that is a symlink to a directory. The next copy to the same destination would follow the
        // symlink and write into that directory.
        options.allowsTopLink = { bytes in
            let target = String(decoding: bytes, as: UTF8.self)
            return FileStatus(target.hasPrefix("/") ? target : "\(directory)/\(target)")?.isDirectory != true
        }
    }

    private func isDirectory(_ path: String, at end: CopyLocation) throws -> Bool {
        guard end.workload != nil else { return FileStatus(path)?.isDirectory == true }
        return try tarProcess(.test, in: path, at: end).run() == 0
    }

    /// Packs the source, and pipes it through the filter.
    ///
    /// - Parameter writer: the process that unpacks the stream, or nil to write it to standard output.
    private func pipeThroughFilter(
        _ from: CopyLocation, _ options: TarFilter.Options, to writer: ChildProcess?
    ) throws {
        let reader: ChildProcess = try tarProcess(.pack, in: from.parent, at: from)
        let packing: (process: pid_t, pipe: Int32) = try FileCopy.start(reader, piping: STDOUT_FILENO)
        let unpacking: (process: pid_t, pipe: Int32)? = try writer.map {
            try FileCopy.start($0, piping: STDIN_FILENO)
        }
        let output: Int32 = unpacking?.pipe ?? STDOUT_FILENO
        signal(SIGPIPE, SIG_IGN)
        var filter = TarFilter(options)
        var (refusal, isWritten): (TarFilter.Refusal?, Bool) = (nil, true)
        while refusal == nil, isWritten, let bytes = FileBytes.read(packing.pipe, upTo: 1 << 16),
            !bytes.isEmpty
        {
            var passed: [UInt8] = []
            do throws(TarFilter.Refusal) { try filter.filter(bytes[...], into: &passed) } catch {
                refusal = error
            }
            isWritten = FileBytes.write(passed, to: output)
        }
        let end: [UInt8]? = try? filter.finish()
        if let end { _ = FileBytes.write(end, to: output) }
        close(packing.pipe)
        if let unpacking { close(unpacking.pipe) }
        if refusal != nil { kill(packing.process, SIGTERM) }
        let statuses: [Int32] = [packing.process, unpacking?.process].compactMap { $0 }.map {
            ChildProcess.wait(for: $0)
        }
        if let refusal {
            throw CommandError(
                Table.sanitized("\(title.source) was not copied completely: \(refusal.reason)"),
                fix: "check both paths; add /. to copy a directory's content; -L copies the target of a link")
        }
        try checkExitStatuses(statuses + [isWritten && end != nil ? 0 : -1])
        if let device = filter.skipped.first {
            throw CommandError(
                Table.sanitized("devices such as \(device) weren't copied"),
                fix: "all other files were copied")
        }
    }

    private static func start(_ child: ChildProcess, piping stream: Int32) throws(CommandError) -> (
        process: pid_t, pipe: Int32
    ) {
        guard let started = child.spawnWithPipe(onStandardStream: stream) else {
            throw CommandError("cannot start tar or mesh: \(errorText(errno))", fix: "install tar")
        }
        return started
    }

    private func tarProcess(_ action: FileTransfer.Action, in directory: String, at end: CopyLocation) throws
        -> ChildProcess
    {
        var transfer = FileTransfer(action, in: directory)
        if action == .pack { transfer.name = end.name ?? "." }
        let closed: [Int32] =
            action == .test
            ? [STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO] : action == .pack ? [STDIN_FILENO] : []
        let input: [ChildProcess.DescriptorAction] = closed.map { .null($0) }
        guard let workload = end.workload else {
            // Pass `--no-unquote` only to the local tar, because the workload's tar may not support it.
            return ChildProcess(
                ["tar", "--no-unquote"] + transfer.tarCommand.dropFirst(), descriptors: input)
        }
        (transfer.followsLink, transfer.keepsOwners) = (followsLink, keepsOwners)
        let exec: [String] = [
            "env", "\(FileTransfer.variableName)=\(transfer.variableValue)",
            try ProgramSearch.requireMeshProgram(),
            "exec",
        ]
        return ChildProcess(
            exec + (action == .unpack ? ["-i"] : []) + execOptions + [workload, "--"] + transfer.tarCommand,
            descriptors: input)
    }

    private func checkExitStatuses(_ statuses: [Int32]) throws(CommandError) {
        guard statuses.contains(where: { $0 != 0 }) else { return }
        guard statuses.map(SSHHost.exitCode).contains(127) else {
            throw CommandError("\(title.source) was not copied completely", fix: "see the message above")
        }
        throw CommandError(
            "the workload runs under an earlier release, which requires tar inside the workload",
            fix: "upgrade its host, and restart the workload")
    }
}
