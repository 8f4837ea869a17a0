import ArgumentParser
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

struct PolicyApply: Command {
    static let configuration = CommandConfiguration(
        commandName: "apply", abstract: "Sign a policy and apply it to the domain.",
        discussion: """
            The policy gets the next epoch and replaces the current policy. Existing revocations and \
            unexpired locks are kept even if the file omits them, unless --replace is given. The node \
            distributes the policy to local sidecars and to other nodes. The command waits until all \
            sidecars on this host enforce it.

            Exit codes: 0 enforced on this host; 1 signing failed, the policy was rejected, or a local \
            sidecar does not enforce it yet; 2 invalid file, nothing was changed.
            """)

    @OptionGroup var source: PolicyFileArgument
    @Flag(name: .customLong("dry-run"), help: "Show the changes without signing or sending anything.")
    var dry = false
    @Flag(help: "Remove revocations and locks that are not in the file. Guest tokens stay cancelled.")
    var replace = false
    @Flag(
        help: """
            Fail unless there are conflicting policies. A new policy replaces them with or without this flag.
            """)
    var settle = false
    @Option(help: "Seconds to wait for this host's sidecars.") var within: Int = 10
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard (1...600).contains(within) else { throw ValidationError("--within must be 1 to 600") }
    }

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        var file = try PolicyFileArgument.compile(source.file, paths)
        if let problem = try RequestRuleCompatibility.messageNamingIncompatibleHosts(
            for: file.rules, paths: paths)
        {
            throw CommandError(problem + "; nothing was changed", fix: RequestRuleCompatibility.fix)
        }
        if dry {
            return try PolicyChangeSimulation(to: file, paths, replaces: replace).makeOutput(
                json: options.json)
        }
        var notes: [String] = try file.carryOverCurrentPolicyEntries(
            paths: paths, onlyTokenRevocations: replace)
        let draft = try PolicyDraft(file, following: paths)
        guard !settle || draft.held.count > 1 else {
            throw CommandError("there are no conflicting policies on this host", fix: "omit --settle")
        }
        notes += draft.notes
        let named: Set<PoolName> = Set(
            file.rules.flatMap { $0.from.patterns + $0.to.patterns }.compactMap(\.pool))
        notes += named.subtracting(draft.document.links.map(\.pool)).sorted().map {
            "the rules name the pool \($0), which isn't linked"
        }
        let patterns: Set<String> = Set(
            file.rules.flatMap { $0.from.patterns + $0.to.patterns }.map(\.description))
        notes += draft.document.links.map(\.pool).filter { patterns.contains("\($0)/*") }.map {
            "\($0)/* is a local namespace; for the pool \($0), write \($0)/*/*"
        }
        let rollout = try LocalPolicyDistribution(try draft.signed(), paths, within: within)
        // Check again that the sidecars support the policy's request rules. A sidecar may not have responded to the first check,
        // or may have started since.
        if let problem = try RequestRuleCompatibility.messageNamingIncompatibleHosts(
            for: file.rules, paths: paths)
        {
            throw CommandError("\(source.file) is signed, but \(problem)", fix: RequestRuleCompatibility.fix)
        }
        return rollout.makeCommandOutput(
            changeDescription: "signed and applied \(source.file)", notes: notes, json: options.json)
    }
}

extension CompiledPolicyFile {
    /// Copies entries of the policy in force into this new policy, such as revocations and temporary blocks (locks).
    ///
    /// - Parameter replaces: whether `--replace` was given. If so, only the cancellations of containers' guest tokens are copied.
    /// - Returns: notes about the entries that were kept.
    mutating func carryOverCurrentPolicyEntries(paths: MeshPaths, onlyTokenRevocations replaces: Bool)
        throws(CommandError)
        -> [String]
    {
        guard let current = PolicyDocument.mergeConcurrentPolicies(try StoredPolicyReader.allPolicies(paths))
        else { return [] }
        guard replaces else {
            return carryOverRevocationsLocksAndSplits(from: current, at: KeyFiles.nowInWholeSeconds())
        }
        let now: WallTime = KeyFiles.nowInWholeSeconds()
        let tokens: [SharedGuestToken] = try GuestTokenStore.savedTokens(paths).filter {
            $0.mayHaveValidGuestCertificates(at: now)
        }
        return carryOverGuestTokenRevocations(of: tokens, from: current)
    }
}
