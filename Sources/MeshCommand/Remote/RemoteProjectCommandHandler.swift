// Runs a project command on the remote host, with the files that a client has sent through `MESH_HOST`.

import ArgumentParser
import Deployments
import HostSupport

enum RemoteProjectCommandHandler {
    /// The hidden subcommand that reads a `ParsedProjectCommand`, and then the project.
    static let subcommand: String = "receive-intent"
    /// The hidden subcommand that clients of release 0.3.0 call. Those clients send the command's arguments together with the
    /// project's files.
    static let earlierSubcommand: String = "receive-project"
    /// An option that makes a hidden subcommand simply exit with 0, so that a client can test whether this host supports it.
    static let probeOption: String = "--probe"

    private static var unreadableRequestError: CommandError {
        CommandError(
            "the command arrived incomplete, or this host's release doesn't fully support it",
            fix: "try again, or see mesh upgrade", exitCode: 64)
    }

    /// Runs the hidden subcommand that `words` names. Returns false if they name none.
    static func runIfHiddenSubcommand(_ words: [String]) throws -> Bool {
        switch words {
        case [subcommand, probeOption], [ComposeServiceRequest.subcommand, probeOption],
            [RemoteHostQueries.subcommand, probeOption]:
            break
        case [RemoteHostQueries.subcommand]:
            try StandardOutput.write(try RemoteHostQueries.responseToQuery(try ProjectReceiver.readFrame()))
        case [ComposeServiceRequest.subcommand]:
            guard let request = try? ComposeServiceRequest.decode(try ProjectReceiver.readFrame()) else {
                throw unreadableRequestError
            }
            RemoteCommand.exitOnDisconnect()
            try DockerConflictCheck(request.request).rejectProjectInDocker(request.outline)
            try request.runLocally().emit()
        case [subcommand]:
            guard let request = try? ParsedProjectCommand(canonical: try ProjectReceiver.readFrame()) else {
                throw unreadableRequestError
            }
            let receiver = try ProjectReceiver()
            defer { receiver.cleanUp() }
            try runReceivedRequest(request, receiver)
        case [earlierSubcommand]:
            let receiver = try ProjectReceiver()
            defer { receiver.cleanUp() }
            guard let command = try Mesh.parseAsRoot(receiver.project.words) as? any ProjectCommand else {
                throw CommandError(
                    "mesh \(receiver.project.words.first ?? "") does not accept a project on this host "
                        + "when called through MESH_HOST",
                    fix: "see mesh upgrade",
                    exitCode: 64)
            }
            try runReceivedRequest(command.request, receiver)
        default:
            guard words.count == 2, words[0] == PreparedOneOffRun.subcommand else { return false }
            RemoteCommand.exitOnDisconnect()
            try PreparedOneOffRun(savedAt: words[1]).execute()
        }
        return true
    }

    private static func runReceivedRequest(_ sent: ParsedProjectCommand, _ receiver: ProjectReceiver) throws {
        var request: ParsedProjectCommand = sent
        let named: SentProjectMetadata.CommandLineFilePaths = receiver.project.named
        (request.files, request.selection.file, request.selection.envFile) = (
            named.files, named.composeFiles, named.envFiles
        )
        let notes: String = try receiver.prepareAndEnterStagingDirectory(request.paths).map {
            Table.sanitized($0) + "\n"
        }
        .joined()
        // Keep the staging paths, so that they can be replaced by the permanent paths in the command's messages.
        let staged: ReceivedProjectContext = receiver.receivedProject
        var answer: CommandOutput
        do { answer = try request.runLocally(receiver: receiver) } catch let failure as CommandError {
            throw CommandError(
                staged.withInstalledPaths(failure.what), fix: staged.withInstalledPaths(failure.fix),
                exitCode: failure.exitCode
            )
        } catch let failure as ConfigurationFailure {
            answer = CommandOutput(
                text: "", exitCode: ExitCodes.exitCodeAdjustedForCompose(2), warning: "\(failure)\n")
        }
        if request.verb == .plan, !request.isJSON {
            answer.text += notes.isEmpty ? "" : "\n" + notes
        } else if request.verb == .apply, answer.exitCode != ExitCodes.exitCodeAdjustedForCompose(2) {
            answer.warning += notes
        }
        (answer.text, answer.warning) = (
            staged.withInstalledPaths(answer.text), staged.withInstalledPaths(answer.warning)
        )
        try answer.emit()
    }
}
