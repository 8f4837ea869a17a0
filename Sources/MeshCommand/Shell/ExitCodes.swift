// Turns the errors of a command into its message and exit code.

import ArgumentParser
import ConfigFiles
import Glibc
import HostSupport

enum ExitCodes {
    /// The environment variable that tells a remote `mesh`, started over ssh, to use docker compose's exit codes.
    static let composeVariable: String = "MESH_EXITS_AS_COMPOSE"

    /// Whether to exit with 1 for all of mesh's own failures, as docker compose does. Only the main thread uses this value.
    nonisolated(unsafe) static var followCompose: Bool = false

    /// Runs a command, prints its error, and returns its exit code. For some errors, such as `ExitCode`, exits the process
    /// instead of returning.
    static func exitCode(of body: () throws -> Void) -> Int32 {
        if getenv(composeVariable) != nil {
            followCompose = true
            unsetenv(composeVariable)
        }
        do {
            try body()
            return 0
        } catch let failure as CommandError {
            printError("mesh: \(failure)")
            return exitCodeAdjustedForCompose(failure.exitCode)
        } catch let failure as ConfigurationFailure {
            printError("\(failure)")
            return exitCodeAdjustedForCompose(2)
        } catch {
            guard Mesh.exitCode(for: error) == .validationFailure, !(error is ExitCode) else {
                Mesh.exit(withError: error)
            }
            let message: String = (error as? ValidationError)?.message ?? Mesh.fullMessage(for: error)
            printError(
                "mesh: \(message.hasPrefix("Error: ") ? String(message.dropFirst("Error: ".count)) : message)"
            )
            return exitCodeAdjustedForCompose(64)
        }
    }

    /// Prints an error with secrets masked and control characters escaped, because it may quote an invalid value.
    private static func printError(_ text: String) {
        let cells: [Substring] = SecretCommandExecutor.masked(text).split(
            separator: "\t", omittingEmptySubsequences: false)
        StandardError.write(cells.map { Table.sanitizedLines(String($0)) }.joined(separator: "\t") + "\n")
    }

    /// Returns 1 in place of `code` if `followCompose` is set, because docker compose exits with 1 on any failure of its own. The
    /// codes 0, 126 and 127 stay unchanged; the last two concern the user's program.
    static func exitCodeAdjustedForCompose(_ code: Int32) -> Int32 {
        followCompose && ![0, 126, 127].contains(code) ? 1 : code
    }
}
