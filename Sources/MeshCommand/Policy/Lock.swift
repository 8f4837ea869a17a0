import ArgumentParser
import ConfigFiles
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

struct Lock: Command {
    static let configuration = CommandConfiguration(
        commandName: "lock", abstract: "Temporarily block all flows to and from an identity.",
        discussion: """
            Adds the lock to the policy and signs it, which requires a policy key on this host. The lock \
            takes effect immediately. Locking the same identity again replaces the expiry time.

            Exit codes: 0 enforced on this host; 1 signing failed, the policy was rejected, or a local \
            sidecar does not enforce it yet.
            """)

    @Argument(
        help: "NAME, NAMESPACE/NAME or a pattern such as \"shop/*\".", completion: .workloads)
    var identity: String

    @Option(help: "Lock duration, such as 90s, 10m, 2h or 7d.") var ttl: String
    @Option(help: "Reason to show in flow records and in mesh policy show.") var reason = ""
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let pattern = try PolicyGrammar.parseIdentityPatternArgument(identity, paths: paths)
        let (duration, text) = try PolicyGrammar.withParseErrorAsUsageError { () throws(ConfigurationError) in
            (try PolicyGrammar.parseDuration(ttl), try PolicyGrammar.validatedReason(reason))
        }
        var draft = try PolicyDraft(following: paths)
        let until = KeyFiles.nowInWholeSeconds() + duration
        draft.document.locks.removeAll { $0.pattern == pattern }
        draft.document.locks.append(PolicyLock(peers: pattern, until: until, reason: text))
        let known = KnownWorkloadNames(paths, try Instance.allRunning(in: paths))
        let rollout = try LocalPolicyDistribution(try draft.signed(), paths, within: 10)
        var answer = rollout.makeCommandOutput(
            changeDescription:
                "blocked all traffic of \(pattern) until \(WallTime.rfc3339(seconds: Int(until.seconds)))",
            notes: draft.notes,
            json: options.json)
        answer.warning += rollout.auditWarning
        if pattern.pool == nil {
            answer.warning += PoolLinkStatus.warningNamingUnconfirmedPools(of: rollout.policy, paths)
        }
        if let pool = pattern.pool, pool != draft.document.poolName {
            if !draft.document.links.contains(where: { $0.pool == pool }) {
                answer.warning += "mesh: \(pool) isn't linked, but was locked anyway; see mesh pool list\n"
            }
        } else if !known.contains(pattern) {
            let meant: PoolLink? = draft.document.links.first {
                $0.pool.description == identity.prefix { $0 != "/" }
            }
            let fix: String =
                meant.map { "to lock the pool \($0.pool), write '\($0.pool)/*/*'" }
                ?? known.suggestion(for: identity) ?? "it may run on another host"
            answer.warning +=
                Table.sanitized(
                    "mesh: the name \(pattern) is unknown on this host, but was locked anyway; \(fix)")
                + "\n"
        }
        return answer
    }
}

struct Unlock: Command {
    static let configuration = CommandConfiguration(
        commandName: "unlock", abstract: "Remove a lock before it expires.",
        discussion: """
            Exit codes: 0 enforced on this host; 1 no such lock, signing failed, the policy was rejected, or \
            a local sidecar does not enforce it yet.
            """)

    @Argument(help: "The name or pattern that was given to mesh policy lock.", completion: .workloads)
    var identity: String
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let pattern = try PolicyGrammar.parseIdentityPatternArgument(identity, paths: paths)
        var draft = try PolicyDraft(following: paths)
        guard draft.document.locks.contains(where: { $0.pattern == pattern }) else {
            let others = draft.document.locks.map(\.pattern.description)
            throw CommandError(
                "\(pattern) isn't locked",
                fix: others.isEmpty
                    ? "there are no locks" : "current locks: \(others.joined(separator: ", "))")
        }
        draft.document.locks.removeAll { $0.pattern == pattern }
        let rollout = try LocalPolicyDistribution(try draft.signed(), paths, within: 10)
        return rollout.makeCommandOutput(
            changeDescription: "unlocked \(pattern)", notes: draft.notes, json: options.json)
    }
}

extension PolicyGrammar {
    /// Parses an identity pattern from the command line. An unqualified name belongs to the namespace `default`.
    static func parseIdentityPatternArgument(_ text: String, paths: MeshPaths) throws(CommandError)
        -> PeerPattern
    {
        let isQualified: Bool =
            text.contains("/") || text.hasSuffix(".pool.mesh") && text.count { $0 == "." } == 4
        return try withParseErrorAsUsageError { () throws(ConfigurationError) in
            try parseIdentityPattern(
                isQualified ? text : "default/\(text)",
                trustDomain: StoredTrustState.trustDomainName(paths),
                ownPool: StoredPolicyReader.poolNameIfReadable(paths))
        }
    }
}
