// Turns the errors of a command into its message and exit code.

import ArgumentParser
import ConfigFiles
import Glibc
import HostSupport

enum ExitCodes {
    /// Tells a `mesh` that ssh has started that the command was typed in docker compose's grammar.
    static let composeVariable: String = "MESH_EXITS_AS_COMPOSE"

    /// docker compose exits with 1 for all its own failures. Only the main thread uses this value.
    nonisolated(unsafe) static var followCompose: Bool = false

    /// Runs a command, prints its error, and returns its exit code.
    static func result(of body: () throws -> Void) -> Int32 {
        if getenv(composeVariable) != nil {
            followCompose = true
            unsetenv(composeVariable)
        }
        do {
            try body()
            return 0
        } catch let failure as CommandError {
            printError("mesh: \(failure)")
            return own(failure.exitCode)
        } catch let failure as ConfigurationFailure {
            printError("\(failure)")
            return own(2)
        } catch {
            guard Mesh.exitCode(for: error) == .validationFailure, !(error is ExitCode) else {
                Mesh.exit(withError: error)
            }
            let message: String = (error as? ValidationError)?.message ?? Mesh.fullMessage(for: error)
            printError(
                "mesh: \(message.hasPrefix("Error: ") ? String(message.dropFirst("Error: ".count)) : message)"
            )
            return own(64)
        }
    }

    /// An error repeats the invalid value, whose control characters must not reach the terminal.
    private static func printError(_ text: String) {
        let cells: [Substring] = SecretSources.masked(text).split(
            separator: "\t", omittingEmptySubsequences: false)
        StandardError.write(cells.map { Table.visibleLines(String($0)) }.joined(separator: "\t") + "\n")
    }

    /// The exit code for one of mesh's own. 126 and 127 are about the user's program.
    static func own(_ code: Int32) -> Int32 { followCompose && ![0, 126, 127].contains(code) ? 1 : code }
}
