import ArgumentParser
import HostClient
import HostSupport
import SidecarProtocol

struct PolicyApply: Command {
    static let configuration = CommandConfiguration(
        commandName: "apply", abstract: "Sign a policy as the domain's next one, and put it in force.",
        discussion: """
            It gets the next epoch and takes the place of the one in force. Revocations, and locks that still \
            hold, stay even where the file doesn't name them, unless --replace is given. The node hands it to every sidecar here and to the \
            nodes it knows; this command waits until all sidecars of this host enforce it.

            Exit codes: 0 in force here; 1 not signed, not taken, or a sidecar here doesn't enforce it yet; \
            2 the file is wrong, and nothing has changed.
            """)

    @OptionGroup var source: PolicyFileArgument
    @Flag(name: .customLong("dry-run"), help: "Show the changes without signing or sending anything.")
    var dry = false
    @Flag(help: "Take the file as it is: revocations and locks that it doesn't name end.") var replace = false
    @Flag(
        help: """
            Require that there are conflicting policies. Every new policy \
            replaces them, with or without this flag.
            """)
    var settle = false
    @Option(help: "Seconds to wait for this host's sidecars.") var within: Int = 10
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard (1...600).contains(within) else { throw ValidationError("--within must be 1 to 600") }
    }

    func answer() throws -> CommandOutput {
        let paths = options.directories.paths
        var file = try PolicyFileArgument.compile(source.file, paths)
        if dry {
            return try PolicyChanges(to: file, paths, replaces: replace).answer(json: options.json)
        }
        var notes: [String] = []
        if !replace, let current = PolicyDocument.joined(try HeldPolicy.all(paths)) {
            notes = file.carryOver(from: current, at: KeyFiles.now())
        }
        let draft = try PolicyDraft(file, following: paths)
        guard !settle || draft.held.count > 1 else {
            throw CommandError("no two policies conflict here", fix: "leave --settle out")
        }
        notes += draft.notes
        let rollout = try PolicyRollout(try draft.signed(), paths, within: within)
        return rollout.answer("\(source.file) is signed", notes: notes, json: options.json)
    }
}
