// The files and variables that the reader of a compose project has used.

import Applications
import HostSupport
import Volumes

/// `@unchecked Sendable`: a project is read on one thread.
final class ComposeInputs: @unchecked Sendable {
    /// In an exported project: the namespace that it was exported from.
    static let exportVariable = "MESH_EXPORT_OF"

    var files: Set<String> = []
    /// The files that replace `.env`.
    var envFiles: [String] = []
    /// The parsed files, which are read once for the project's name and once for the rest.
    var trees: [String: [ComposeValue]] = [:]
    var usedNames: Set<String> = []
    /// The variables of the shell, and those of an export that stand in for them.
    var shell: [String: String] = [:]
    var profiles: Set<String> = []
    /// The files that options have chosen, by docker compose's variables for them.
    var choices: [(variable: String, paths: [String], separator: String)] = []

    var usesWorkingDirectory: Bool { usedNames.contains("PWD") }

    /// Without `PWD`, which is to follow the checkout.
    func usedVariables(usesHome: Bool) -> [String: String] {
        var used: [String: String] = shell.filter {
            usedNames.contains($0.key) && $0.key != "PWD" || usesHome && $0.key == "HOME"
        }
        if !profiles.isEmpty { used["COMPOSE_PROFILES"] = profiles.sorted().joined(separator: ",") }
        return used
    }

    /// The shell's variables, over those that `mesh config export` has written into a directory.
    static func shell(in directory: String, received: ReceivedProject? = nil) throws(FileNote) -> [String:
        String]
    {
        var variables: [String: String] = ProcessEnvironment.environment()
        if let sent = received?.variables {
            return sent.merging(["HOME": variables["HOME"] ?? "/", "PWD": directory]) { $1 }
        }
        let path: String = "\(directory)/\(FileArchive.exportedVariablesName)"
        guard let text = try ComposeDirectory.text(path) else { return variables }
        do throws(FileNote) {
            // Below another home directory, a bind would be other data.
            for variable in try DotEnv.read(text, outer: { _ in nil })
            where variables[variable.name] == nil || variable.name == "HOME" {
                variables[variable.name] = variable.value
            }
        } catch { throw FileNote(error.line, error.error, file: path) }
        return variables
    }
}
