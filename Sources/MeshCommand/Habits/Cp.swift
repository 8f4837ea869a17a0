// `mesh cp`: files travel between two runs of tar, one of them by `mesh exec`, which finds the workload on any host.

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
            its user's rights count.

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
        var name: String { path.split(separator: "/").last.map(String.init) ?? "." }
        var parent: String {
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
        if from.isStream { return try tar(["-xof", "-", "-C", to.path], at: to) }
        let pack: [String] = ["-cf", "-", "-C", from.parent, "./" + from.name]
        if to.isStream { return try tar(pack, at: from) }
        let isDirectory: Bool =
            try to.workload == nil
            ? FileStatus(to.path)?.isDirectory == true
            : ToolRun.run(words(["-cf", "/dev/null", "--no-recursion", to.path + "/."], at: to)).hasSucceeded
        guard
            isDirectory || !to.path.hasSuffix("/") || from.name == "."
                || FileStatus(from.path)?.isDirectory != false
        else {
            throw CommandError("there is no directory \(destination)", fix: "make it first")
        }
        // Only this machine's tar is sure to know --transform.
        let name: String = to.name.flatMap { "\\&,".contains($0) ? ["\\", $0] : [$0] }.reduce(into: "") {
            $0.append($1)
        }
        let rename: [String] = isDirectory ? [] : ["--transform=s,^\\./[^/]*,./\(name),S"]
        let unpack: [String] = ["-xof", "-", "-C", isDirectory ? to.path : to.parent]
        let reader: [String] = try words((from.workload == nil ? rename : []) + pack, at: from)
        let writer: [String] = try words(unpack + (to.workload == nil ? rename : []), at: to)
        guard let (process, pipe) = ChildProcess(reader).spawn(piping: STDOUT_FILENO) else {
            throw CommandError("\(reader[0]) can't be started: \(errorText(errno))", fix: "install it")
        }
        let written: Int32? = ChildProcess(writer, descriptors: [.copy(pipe, to: STDIN_FILENO)]).run()
        close(pipe)
        try check([ChildProcess.wait(for: process), written ?? -1])
    }

    private func words(_ options: [String], at end: End) throws -> [String] {
        guard let workload = end.workload else { return ["tar"] + options }
        let place: [String] = (hosts.host.map { ["--host", $0] } ?? []) + directories.arguments
        let input: [String] = options.first == "-xof" ? ["-i"] : []
        return [try ProgramSearch.installed(), "exec"] + input + place + [workload, "--", "tar"] + options
    }

    private func tar(_ options: [String], at end: End) throws {
        try check([ChildProcess(try words(options, at: end)).run() ?? -1])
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
