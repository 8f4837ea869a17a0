// `mesh cp`: files travel between two runs of tar, one of them by `mesh exec`, which finds the workload on any host.
//
// A workload controls its own tar, so the stream passes a `TarFilter`.

import ArgumentParser
import Glibc
import HostSupport
import SystemIO

struct Cp: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cp", abstract: "Copy files into or out of a running workload.",
        discussion: """
            mesh cp web:/etc/nginx ., or mesh cp dump.sql db:/tmp. The copy goes into a directory that exists, and otherwise gets \
            the given name. DIRECTORY/. stands for the content, and - for a tar stream. The workload needs the program tar, and \
            its user's rights count. A target directory that exists keeps its mode. Copies out of a workload lose their \
            set-id bits, and have no devices.

            Exit codes: 0 copied; 1 not all of it.
            """)

    @Argument(help: "NAME:PATH, or a path here.", completion: .file()) var source: String
    @Argument(help: "A path here, or NAME:PATH.", completion: .file()) var destination: String
    @OptionGroup var hosts: ViewOptions
    @OptionGroup var directories: DirectoryOptions

    private struct End {
        /// Nil for this machine.
        let workload: String?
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

    func validate() throws {
        guard (End(source).workload == nil) != (End(destination).workload == nil) else {
            throw ValidationError("one of the two is NAME:PATH, and the other a path here")
        }
    }

    func run() throws {
        let (from, to) = (End(source), End(destination))
        if from.isStream {
            return try check([ChildProcess(try words(["-xof", "-", "-C", to.path], at: to)).run() ?? -1])
        }
        var options = TarFilter.Options(name: from.name.map { Array($0.utf8) })
        guard !to.isStream else { return try copy(from, options, to: nil) }
        let isDirectory: Bool = try self.isDirectory(to.path, at: to)
        guard
            isDirectory || !to.path.hasSuffix("/") || from.name == nil
                || from.workload == nil && FileStatus(from.path)?.isDirectory == true
                || from.workload != nil && (try? self.isDirectory(from.path, at: from)) == true
        else {
            throw CommandError("there is no directory \(destination)", fix: "make it first")
        }
        let directory: String = isDirectory ? to.path : to.parent
        if !isDirectory { options.newName = to.name.map { Array($0.utf8) } }
        if to.workload == nil {
            Cp.protect(directory, &options)
        } else if isDirectory, FileStatus(from.path, followsLink: from.name == nil)?.isDirectory == true {
            let exists: Bool = try from.name.map { try self.isDirectory("\(to.path)/\($0)", at: to) } ?? true
            options.hasDirectory = { exists && $0.count == (from.name == nil ? 0 : 1) }
        }
        try copy(from, options, to: try words(["-xof", "-", "-C", directory], at: to))
    }

    /// Sets the rules for files that arrive in a directory of this machine.
    private static func protect(_ directory: String, _ options: inout TarFilter.Options) {
        options.dropsPrivileges = true
        options.hasDirectory = { path in
            let bytes: [UInt8] = Array(([Array(directory.utf8)] + path).joined(separator: "/".utf8))
            var status = stat()
            return path.isEmpty
                || lstat(bytes.map { CChar(truncatingIfNeeded: $0) } + [0], &status) == 0
                    && status.st_mode & S_IFMT == S_IFDIR
        }
        // The next copy to the same destination would go into that directory.
        options.allowsTopLink = { bytes in
            let target = String(decoding: bytes, as: UTF8.self)
            return FileStatus(target.hasPrefix("/") ? target : "\(directory)/\(target)")?.isDirectory != true
        }
    }

    private func isDirectory(_ path: String, at end: End) throws -> Bool {
        guard end.workload != nil else { return FileStatus(path)?.isDirectory == true }
        return try ToolRun.run(words(["-cf", "/dev/null", "--no-recursion", path + "/."], at: end))
            .hasSucceeded
    }

    /// - Parameter writer: the command that unpacks; nil for standard output.
    private func copy(_ from: End, _ options: TarFilter.Options, to writer: [String]?) throws {
        // Only this machine's tar is sure to know the option.
        let verbatim: [String] = from.workload == nil ? ["--no-unquote"] : []
        let reader: [String] = try words(
            verbatim + ["-cf", "-", "-C", from.parent, "./" + (from.name ?? ".")], at: from)
        let packing: (process: pid_t, pipe: Int32) = try Cp.start(reader, piping: STDOUT_FILENO)
        let unpacking: (process: pid_t, pipe: Int32)? = try writer.map {
            try Cp.start($0, piping: STDIN_FILENO)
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
                Table.visible("\(source) wasn't copied whole: \(refusal.reason)"),
                fix: "add /. to copy a directory's content; otherwise check the workload's program tar")
        }
        try check(statuses + [isWritten && end != nil ? 0 : -1])
        if let device = filter.skipped.first {
            throw CommandError(
                Table.visible("devices such as \(device) weren't copied"), fix: "all other files were")
        }
    }

    private static func start(_ words: [String], piping stream: Int32) throws(CommandError) -> (
        process: pid_t, pipe: Int32
    ) {
        let input: [ChildProcess.Descriptor] = stream == STDIN_FILENO ? [] : [.null(STDIN_FILENO)]
        guard let started = ChildProcess(words, descriptors: input).spawn(piping: stream) else {
            throw CommandError("\(words[0]) can't be started: \(errorText(errno))", fix: "install it")
        }
        return started
    }

    private func words(_ options: [String], at end: End) throws -> [String] {
        guard let workload = end.workload else { return ["tar"] + options }
        let place: [String] = (hosts.host.map { ["--host", $0] } ?? []) + directories.arguments
        let input: [String] = options.first == "-xof" ? ["-i"] : []
        return [try ProgramSearch.installed(), "exec"] + input + place + [workload, "--", "tar"] + options
    }

    private func check(_ statuses: [Int32]) throws(CommandError) {
        guard statuses.contains(where: { $0 != 0 }) else { return }
        guard statuses.map(SSHHost.exitCode).contains(127) else {
            throw CommandError("\(source) wasn't copied whole", fix: "see the message above")
        }
        throw CommandError(
            "the workload has no program tar", fix: "use the directory that mesh volume list shows")
    }
}
