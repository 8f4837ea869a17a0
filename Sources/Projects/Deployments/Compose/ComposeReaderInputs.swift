// The files and variables that the reader of a compose project has used.

import Applications
import HostSupport
import Volumes

/// The class is `@unchecked Sendable` because a project is read on a single thread.
final class ComposeReaderInputs: @unchecked Sendable {
    /// The variable in which `mesh config export` saves the original namespace of the project that it exports.
    static let exportVariable = "MESH_EXPORT_OF"

    var files: Set<String> = []
    /// The env files that are read instead of `.env`.
    var envFiles: [String] = []
    /// A cache of parsed files, because each file is needed once for the project's name and once for the rest.
    var trees: [String: [ComposeValue]] = [:]
    var usedNames: Set<String> = []
    /// The variables that take precedence over the project's env files (see `ComposeEnvironment.shell`). Normally these are the
    /// shell's, plus defaults from the variables that `mesh config export` saved with the project.
    var shell: [String: String] = [:]
    var profiles: Set<String> = []
    /// The files selected by command-line options or by variables. Each entry has the paths, and the docker compose environment
    /// variable that would select the same files.
    var choices: [(variable: String, paths: [String], separator: String)] = []

    var usesWorkingDirectory: Bool { usedNames.contains("PWD") }

    /// Returns the shell variables that the project uses. `PWD` is omitted, because its value must follow the checkout's location.
    func referencedShellVariables(includingHome usesHome: Bool) -> [String: String] {
        var used: [String: String] = shell.filter {
            usedNames.contains($0.key) && $0.key != "PWD" || usesHome && $0.key == "HOME"
        }
        if !profiles.isEmpty { used["COMPOSE_PROFILES"] = profiles.sorted().joined(separator: ",") }
        return used
    }

    /// Returns the shell's environment variables. Variables that `mesh config export` has saved in `directory` serve as defaults.
    /// For a project that another machine has sent, returns the sent variables instead, with a local `HOME` and `PWD`.
    static func shellVariables(in directory: String, received: ReceivedProjectContext? = nil)
        throws(FileLineDiagnostic)
        -> [String:
        String]
    {
        var variables: [String: String] = ProcessEnvironment.environment()
        if let sent = received?.variables {
            return sent.merging(["HOME": variables["HOME"] ?? "/", "PWD": directory]) { $1 }
        }
        let path: String = "\(directory)/\(FileArchive.exportedVariablesName)"
        guard let text = try ComposeProjectFiles.readEnvFile(path) else { return variables }
        do throws(FileLineDiagnostic) {
            // Prefer the `HOME` that `mesh config export` saved to the shell's. With another home directory, a bind mount would
            // refer to different data.
            for variable in try DotEnv.parse(text, outer: { _ in nil })
            where variables[variable.name] == nil || variable.name == "HOME" {
                variables[variable.name] = variable.value
            }
        } catch { throw FileLineDiagnostic(error.line, error.error, file: path) }
        return variables
    }
}
