// Handles docker compose's options before a top-level subcommand, as in `mesh -f prod.yaml up`.

import Applications
import Deployments
import Glibc
import HostSupport

enum LeadingComposeOptionRewriter {
    private static let verbsWithOptions: Set<String> = [
        "plan", "apply", "up", "down", "start", "pull", "build", "run",
    ]

    /// If the subcommand is in `verbsWithOptions`, moves the leading options to after its name. For other subcommands, removes
    /// the options, and exports the project's name, files and profiles as compose's environment variables.
    static func normalizedArguments(_ given: [String]) throws(CommandError) -> [String] {
        guard let first = given.first, first.hasPrefix("-"), !["-h", "--help", "--version"].contains(first),
            ComposeSubcommand.leadingOptions.contains(where: { option in
                option.names.contains { first.hasPrefix(($0.count == 1 ? "-" : "--") + $0) }
            })
        else { return given }
        var words: [String] = given
        var request = ParsedProjectCommand(verb: .ps, options: try ComposeArguments(leading: &words).options)
        guard let verb = words.first else { return given }
        guard !request.has(.diff) else {
            throw CommandError(
                "--dry-run can't be used before \(verb)",
                fix: "use mesh compose --dry-run, or mesh apply --diff", exitCode: 64)
        }
        guard !verbsWithOptions.contains(verb) else {
            let options: [String] = request.options.sorted { $0.key.rawValue < $1.key.rawValue }.flatMap {
                option, values in
                values.map { "--\(option.rawValue)=\($0)" }
            }
            return [verb] + options + words.dropFirst()
        }
        request.selection = try request.removeProjectSelectionOptions()
        let files: [String] = request.selection.file
        if let name = request.selection.projectName ?? (try? request.readCompose())?.plan.project.name {
            setenv("COMPOSE_PROJECT_NAME", name, 1)
        }
        if !files.isEmpty { setenv("COMPOSE_FILE", files.joined(separator: ":"), 1) }
        if !request.selection.profile.isEmpty {
            setenv("COMPOSE_PROFILES", request.selection.profile.joined(separator: ","), 1)
        }
        return words
    }
}
