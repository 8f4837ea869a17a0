// Commands that read a project's files, and how they run on the host to which `MESH_HOST` has sent those.

import ArgumentParser
import Deployments
import Glibc
import HostSupport
import Workloads

enum ProjectUse {
    case reads
    /// The command needs secrets and the contexts of builds, and changes no service.
    case builds
    /// The files take their lasting place.
    case applies
}

protocol ProjectCommand: Command {
    var files: [String] { get set }
    var compose: ComposeOptions { get set }
    var options: ReportOptions { get }
    var use: ProjectUse { get }
}

extension ProjectCommand {
    /// With whole paths, and with the files that are found where none is named.
    func namedFiles() throws(CommandError) -> SentProject.Named {
        func whole(_ paths: [String]) -> [String] { paths.map { FilePath.resolved(UnitSearch.path(of: $0)) } }
        let found: [String] =
            files.isEmpty && compose.file.isEmpty ? try ComposeDirectory.named([], compose.value) : files
        return SentProject.Named(
            files: whole(found), composeFiles: whole(compose.file),
            envFiles: compose.envFile.map(ComposeDirectory.wholePath))
    }
}

enum ReceivedCommand {
    /// A hidden subcommand.
    static let subcommand = "receive-project"
    /// The same for a project with paths that aren't sent. Release 0.3.0 would delete their files, and refuses this name.
    static let partialSubcommand: String = "receive-partial-project"
    static let subcommands: [String] = [subcommand, partialSubcommand]

    static func run() throws {
        let receiver = try ProjectReceiver { try parse($0).use == .applies }
        defer { receiver.end() }
        var command: any ProjectCommand = try parse(receiver.project.words)
        let named: SentProject.Named = receiver.project.named
        (command.files, command.compose.file, command.compose.envFile) = (
            named.files, named.composeFiles, named.envFiles
        )
        let notes: String = try receiver.enter(command.options.directories.paths).map {
            Table.visible($0) + "\n"
        }.joined()
        // A command that only looks has read the files beside their place.
        func placed(_ text: String) -> String { text.replacing(receiver.currentTop, with: receiver.top) }
        var answer: CommandOutput
        do { answer = try command.answer() } catch let failure as CommandError {
            throw CommandError(placed(failure.what), fix: placed(failure.fix), exitCode: failure.exitCode)
        } catch let failure as ConfigurationFailure {
            answer = CommandOutput(text: "", exitCode: 2, warning: "\(failure)\n")
        }
        if command is Plan, !command.options.json {
            answer.text += notes.isEmpty ? "" : "\n" + notes
        } else if command is Apply || command is Up {
            answer.warning += notes
        }
        (answer.text, answer.warning) = (placed(answer.text), placed(answer.warning))
        try command.say(answer)
    }

    private static func parse(_ words: [String]) throws -> any ProjectCommand {
        guard let command = try Mesh.parseAsRoot(words) as? any ProjectCommand else {
            throw CommandError(
                "mesh \(words.first ?? "") takes no project here", fix: "see mesh upgrade", exitCode: 64)
        }
        return command
    }
}
