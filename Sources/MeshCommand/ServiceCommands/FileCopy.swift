// Copies files between this machine's tar and a `FileTransfer`, which `mesh exec` takes to the workload on any host.
//
// A workload controls its files, and under an earlier release its own tar, so the stream passes a `TarFilter`.

import Glibc
import HostSupport
import SystemIO
import Workloads

/// A source or a destination of `mesh cp`.
struct CopyEnd {
    /// Nil for this machine.
    var workload: String?
    let path: String

    /// As for docker, a path here that has a colon begins with `/` or `.`.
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
    /// Nil if the path stands for a directory's content.
    var name: String? { [".", ".."].contains(last) ? nil : last }
    var parent: String {
        guard name != nil else { return path }
        let directory: String = path.split(separator: "/").dropLast().joined(separator: "/")
        return path.hasPrefix("/") ? "/" + directory : directory.isEmpty ? "." : directory
    }
}

struct FileCopy {
    private let source: CopyEnd
    let destination: CopyEnd
    private let title: (source: String, destination: String)
    var followsLink: Bool = false
    var keepsOwners: Bool = false
    /// See `TarFilter.Options`.
    var hasBareNames: Bool = false
    var execOptions: [String] = []

    init(from source: String, to destination: String) throws(CommandError) {
        (self.source, self.destination, title) = (
            CopyEnd(source), CopyEnd(destination), (source, destination)
        )
        guard (self.source.workload == nil) != (self.destination.workload == nil) else {
            throw CommandError(
                "one argument must be NAME:PATH, and the other a local path", fix: "see mesh cp --help",
                exitCode: 64)
        }
    }

    /// - Parameter instances: these replace the name in the source or the destination, one after the other.
    func run(at instances: [String]) throws {
        guard !source.isStream || instances.count == 1 else {
            throw CommandError(
                "standard input can't be copied into \(instances.count) replicas",
                fix: "choose one with --index")
        }
        for instance in instances {
            var (from, to): (CopyEnd, CopyEnd) = (source, destination)
            if from.workload == nil { to.workload = instance } else { from.workload = instance }
            try run(from, to)
        }
    }

    private func run(_ named: CopyEnd, _ to: CopyEnd) throws {
        if named.isStream { return try check([try process(.unpack, in: to.path, at: to).run() ?? -1]) }
        // tar would follow all links below the top too.
        let from: CopyEnd =
            followsLink && named.workload == nil && named.name != nil
            ? CopyEnd(FilePath.resolved(named.path)) : named
        var options = TarFilter.Options(name: from.name.map { Array($0.utf8) })
        options.hasBareNames = hasBareNames && to.isStream
        guard try !named.path.hasSuffix("/") || self.isDirectory(from.path, at: from) else {
            throw CommandError(
                "\(title.source) isn't a readable directory",
                fix: "check the path; omit the trailing / for a file")
        }
        guard !to.isStream else { return try copy(from, options, to: nil) }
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
            FileCopy.protect(directory, &options)
        } else if isDirectory, FileStatus(from.path, followsLink: from.name == nil)?.isDirectory == true {
            let exists: Bool = try name.map { try self.isDirectory("\(to.path)/\($0)", at: to) } ?? true
            options.hasDirectory = { exists && $0.count == (from.name == nil ? 0 : 1) }
        }
        try copy(from, options, to: try process(.unpack, in: directory, at: to))
    }

    /// Sets the rules for files that arrive in a directory of this machine.
    private static func protect(_ directory: String, _ options: inout TarFilter.Options) {
        options.dropsPrivileges = true
        func kind(of path: TarFilter.Path) -> mode_t? {
            let bytes: [UInt8] = Array(([Array(directory.utf8)] + path).joined(separator: "/".utf8))
            var status = stat()
            let exists: Bool = lstat(bytes.map { CChar(truncatingIfNeeded: $0) } + [0], &status) == 0
            return exists ? status.st_mode & S_IFMT : nil
        }
        options.hasDirectory = { $0.isEmpty || kind(of: $0) == S_IFDIR }
        options.hasFile = { kind(of: $0) == S_IFREG }
        // The next copy to the same destination would go into that directory.
        options.allowsTopLink = { bytes in
            let target = String(decoding: bytes, as: UTF8.self)
            return FileStatus(target.hasPrefix("/") ? target : "\(directory)/\(target)")?.isDirectory != true
        }
    }

    private func isDirectory(_ path: String, at end: CopyEnd) throws -> Bool {
        guard end.workload != nil else { return FileStatus(path)?.isDirectory == true }
        return try process(.test, in: path, at: end).run() == 0
    }

    /// - Parameter writer: the command that unpacks; nil for standard output.
    private func copy(_ from: CopyEnd, _ options: TarFilter.Options, to writer: ChildProcess?) throws {
        let reader: ChildProcess = try process(.pack, in: from.parent, at: from)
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
            do throws(TarFilter.Refusal) { try filter.take(bytes[...], into: &passed) } catch {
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
                Table.visible("\(title.source) was not copied completely: \(refusal.reason)"),
                fix: "check both paths; add /. to copy a directory's content; -L copies the target of a link")
        }
        try check(statuses + [isWritten && end != nil ? 0 : -1])
        if let device = filter.skipped.first {
            throw CommandError(
                Table.visible("devices such as \(device) weren't copied"), fix: "all other files were copied")
        }
    }

    private static func start(_ child: ChildProcess, piping stream: Int32) throws(CommandError) -> (
        process: pid_t, pipe: Int32
    ) {
        guard let started = child.spawn(piping: stream) else {
            throw CommandError("cannot start tar or mesh: \(errorText(errno))", fix: "install tar")
        }
        return started
    }

    private func process(_ action: FileTransfer.Action, in directory: String, at end: CopyEnd) throws
        -> ChildProcess
    {
        var transfer = FileTransfer(action, in: directory)
        if action == .pack { transfer.name = end.name ?? "." }
        let closed: [Int32] =
            action == .test
            ? [STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO] : action == .pack ? [STDIN_FILENO] : []
        let input: [ChildProcess.Descriptor] = closed.map { .null($0) }
        guard let workload = end.workload else {
            // Only this machine's tar is sure to know the option.
            return ChildProcess(["tar", "--no-unquote"] + transfer.tarWords.dropFirst(), descriptors: input)
        }
        (transfer.followsLink, transfer.keepsOwners) = (followsLink, keepsOwners)
        let exec: [String] = [
            "env", "\(FileTransfer.variableName)=\(transfer.variableValue)", try ProgramSearch.installed(),
            "exec",
        ]
        return ChildProcess(
            exec + (action == .unpack ? ["-i"] : []) + execOptions + [workload, "--"] + transfer.tarWords,
            descriptors: input)
    }

    private func check(_ statuses: [Int32]) throws(CommandError) {
        guard statuses.contains(where: { $0 != 0 }) else { return }
        guard statuses.map(SSHHost.exitCode).contains(127) else {
            throw CommandError("\(title.source) was not copied completely", fix: "see the message above")
        }
        throw CommandError(
            "the workload runs under an earlier release, which requires tar inside the workload",
            fix: "upgrade its host, and restart the workload")
    }
}
