import AgentLogic
import Applications
import ArgumentParser
import Deployments
import HostClient
import HostSupport
import Identity
import Planning
import SystemIO
import Volumes
import Workloads

struct VolumeEdits: Command {
    static let configuration = CommandConfiguration(
        commandName: "edits", abstract: "List, deliver or discard the edits in a bind's unused directory.",
        discussion: """
            When a service's data isn't in the directory of its bind, mesh up delivers the edits in that \
            directory. It refuses files that the service has changed too, and files that differ in a new \
            checkout. This command decides for one version. Replaced files are set aside on the service's \
            host. The files of a database are never replaced.

            Exit codes: 0 success; 1 failed, or some edits were not delivered.
            """)

    @Argument(help: "A bind mount path such as ./config, or its volume's name.") var volume: String
    @Argument(
        help: "The directory with the edits (default: the bind's path in the current project).",
        completion: .directory)
    var directory: String?
    @Flag(help: "Replace the service's files with those of the directory.") var deliver: Bool = false
    @Flag(
        help:
            "Keep the service's version of each file that is refused or differs. The directory is left unchanged."
    )
    var discard: Bool = false
    @Option(
        name: .customLong("file"),
        help: ArgumentHelp(
            "With --deliver: also replace a file that is listed as \"differs\". Can be repeated.",
            valueName: "path"), completion: .file())
    var files: [String] = []
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard !(deliver && discard) else {
            throw ValidationError("--deliver and --discard cannot be combined")
        }
        guard deliver || files.isEmpty else { throw ValidationError("--file requires --deliver") }
    }

    func makeOutput() throws -> CommandOutput {
        let paths: MeshPaths = options.directories.paths
        let target = try BindMountEditTarget(volume, paths)
        let bind: BindMountWithDataElsewhere = target.relocatedBindMount(
            forDirectory: try directoryContainingEdits(of: target, paths))
        let edits = BindMountEditSender(bind, paths)
        if discard {
            return formatEditedFiles(
                try edits.resolveConflictsInFavorOfService().map { ($0, "discarded") }, of: bind)
        }
        let chosen: [String] = try files.map { try relativePath($0, in: bind) }
        let found: BindMountWithDataElsewhere.LocalEdits = edits.previewEditsAndConflicts(
            treatingAsEdited: chosen)
        let advice = BlockedBindMountEditAdvice(
            bind, target.mount, here: ImageServerWorkload.localHostName(paths) ?? "")
        guard found.obstacle.isEmpty else { throw advice.blockedEditsError(for: found) }
        guard !found.isTooLarge else {
            throw CommandError(
                "\(bind.directory) has more than \(BindMountWithDataElsewhere.LocalEdits.filesMaximum) files",
                fix: "copy the edited files with mesh cp")
        }
        var states: [String: String] = [:]
        for file in found.conflicts { states[file] = deliver ? "delivered" : "conflict" }
        for file in found.openFiles { states[file] = "in use" }
        for file in found.databases { states[file] = "database" }
        var result: CommandOutput = formatEditedFiles(
            found.files.map { ($0, states[$0] ?? (deliver ? "delivered" : "pending")) }
                + found.differing.map { ($0, "differs") }, of: bind)
        if !found.differing.isEmpty {
            result.warning =
                "note: a file that differs without an edit is replaced only with --deliver --file PATH\n"
        }
        guard deliver else { return result }
        var rest: BindMountWithDataElsewhere.LocalEdits = found
        (rest.conflicts, rest.reverted, rest.databases) = ([], [], [])
        guard rest.openFiles.isEmpty else { throw advice.blockedEditsError(for: rest) }
        try edits.deliverEditsOverwritingConflicts(treatingAsEdited: chosen)
        rest.databases = found.databases
        if !rest.databases.isEmpty, case (let what, let fix) = advice.mostSeriousProblem(with: rest) {
            result.warning += Table.sanitized("mesh: \(CommandError(what, fix: fix))") + "\n"
            result.exitCode = 1
        }
        return result
    }

    private func relativePath(_ file: String, in bind: BindMountWithDataElsewhere) throws(CommandError)
        -> String
    {
        let typed: String = MountRoleAssigner.absolutePath(file, in: FilePath.resolvingSymlinks("."))
        // Resolve only the parent directory, because the file itself may be a symbolic link, which is delivered as a link.
        let path: String =
            FilePath.resolvingSymlinks(FilePath.directory(of: typed)) + "/"
            + (typed.split(separator: "/").last ?? "")
        let root: String = FilePath.resolvingSymlinks(bind.directory)
        guard path.isWithin(path: root), FileStatus(path, followsLink: false)?.isDirectory == false else {
            throw CommandError(
                "\(file) is not a file in \(bind.directory)", fix: "use a path that mesh volume edits lists")
        }
        return String(path.dropFirst(root.count + 1))
    }

    private func directoryContainingEdits(of target: BindMountEditTarget, _ paths: MeshPaths) throws -> String
    {
        if let directory {
            return MountRoleAssigner.absolutePath(directory, in: FilePath.resolvingSymlinks("."))
        }
        if let project = try ProjectNameQualifier(paths), volume.hasPrefix(project.namespace + "/"),
            let checkout = project.checkout,
            let found = target.mount.map({
                MountRoleAssigner.bindMountDirectory(of: $0, inCheckout: checkout)
            })
                ?? project.bindDirectory(forVolume: volume)
        {
            return found
        }
        guard let origin = target.mount?.origin,
            target.home.isEmpty || origin.host == ImageServerWorkload.localHostName(paths)
        else {
            throw CommandError(
                "this host has no directory for \(volume)",
                fix: "run this command in a checkout of the project")
        }
        return origin.path
    }

    private func formatEditedFiles(
        _ files: [(path: String, state: String)], of bind: BindMountWithDataElsewhere
    )
        -> CommandOutput
    {
        guard !options.json else {
            let rows: [JSON] = files.map { .object(["path": .text($0.path), "state": .text($0.state)]) }
            let facts: JSON = .object([
                "volume": .text(bind.volume), "directory": .text(bind.directory), "files": .list(rows),
            ])
            return CommandOutput(text: "\(facts)\n")
        }
        guard !files.isEmpty else {
            let text: String =
                discard
                ? "nothing was discarded, because none of your edits in \(bind.directory) conflict with the service's own files"
                : "you have no edits in \(bind.directory) that the service hasn't received yet"
            return CommandOutput(text: Table.sanitized(text) + "\n")
        }
        var table = Table(["FILE", "STATE"])
        for (path, state) in files {
            table.addRow([BindMountPathMap.displayPath(bind.abbreviatedPathList(of: [path])), state])
        }
        return CommandOutput(text: table.text)
    }
}
