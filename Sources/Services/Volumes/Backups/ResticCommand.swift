// A run of restic, with one repository and one key.

import Glibc
import HostSupport
import Images

struct ResticCommand {
    /// The inherited `RESTIC_` variables that are passed on. They configure server access, and select neither repository nor key.
    private static let kept: Set<String> = [
        "RESTIC_CACERT", "RESTIC_TLS_CLIENT_CERT", "RESTIC_REST_USERNAME", "RESTIC_REST_PASSWORD",
    ]

    /// The repository's location in restic's syntax.
    var repository: String
    var key: BackupKey
    var variables: [String: String] = [:]
    /// The key file that restic should try first.
    var keyHint: String?
    var relay: RepositoryRelay?
    var progress: RestoreProgress?

    @discardableResult
    func runAndReturnOutput(arguments words: [String]) throws -> [UInt8] {
        let run = try runIgnoringExitStatus(arguments: words)
        guard run.hasSucceeded else { throw commandError(for: run, subcommand: words[0]) }
        return run.output
    }

    /// Runs restic in the user namespace that maps the images' user ids. Secrets are passed in the environment, which other users
    /// can't read.
    ///
    /// - Parameter only: if set, the only directory to which restic may write.
    func runIgnoringExitStatus(
        arguments words: [String], in directory: String = "/", writableDirectory only: String? = nil
    ) throws
        -> ExternalToolResult
    {
        let own = ["RESTIC_REPOSITORY": repository, "RESTIC_PASSWORD": key.text, "TZ": "UTC"]
        let variables = variables.merging(own) { $1 }
        let foreign = ProcessEnvironment.environment().keys.filter {
            $0.hasPrefix("RESTIC_") && variables[$0] == nil && !ResticCommand.kept.contains($0)
        }
        let former = variables.keys.map { name in (name, getenv(name).map { String(cString: $0) }) }
        for (name, value) in variables { setenv(name, value, 1) }
        defer { for (name, value) in former { _ = value.map { setenv(name, $0, 1) } ?? unsetenv(name) } }
        let confinement = only.map { ["--no-devices", "--only", $0] } ?? []
        let options = ["--no-cache", "--quiet"] + (keyHint.map { ["--key-hint", $0] } ?? [])
        let start = ["env", "-C", directory] + foreign.map { "--unset=" + $0 } + ["restic"]
        return try UserNamespaceRunner.runInUserNamespace(
            confinement + start + options + words,
            hasStalled: {
                progress?.reportProgressIfDue()
                return relay?.failure != nil
            })
    }

    func commandError(for run: ExternalToolResult, subcommand: String) -> CommandError {
        relay?.failure
            ?? CommandError(
                "restic \(subcommand): \(ResticCommand.errorMessage(in: run.errorOutput))",
                fix:
                    "check the destination; older backups there need their own key: password: in the file, "
                    + "or RESTIC_PASSWORD for a restore"
            )
    }

    /// Extracts the error message from restic's standard error. Ignores a trailing stack trace, recognized by its indented file lines.
    static func errorMessage(in errorOutput: String) -> String {
        let lines = errorOutput.split(separator: "\n")
        if let fatal = lines.first(where: { $0.hasPrefix("Fatal: ") }) { return String(fatal.dropFirst(7)) }
        let trace = lines.firstIndex { $0.hasPrefix("\t") }.map { max(1, $0 - 1) }
        return ImageToolErrorTranslator.lastErrorMessage(
            inToolOutput: lines.prefix(trace ?? lines.count).joined(separator: "\n"))
    }
}
