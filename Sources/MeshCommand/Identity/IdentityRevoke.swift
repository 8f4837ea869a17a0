import ArgumentParser
import ConfigFiles
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

struct IdentityRevoke: Command {
    static let configuration = CommandConfiguration(
        commandName: "revoke",
        abstract: "Revoke an identity, instance or certificate permanently, and cut its flows.",
        discussion: """
            Adds the revocations to the policy and signs it, which requires a policy key on this host. \
            Affected sessions and flows are closed immediately, and issuers refuse new certificates. To undo \
            a revocation, edit the output of mesh policy show and apply it with --replace.

            Because revocations are permanent, a name that is unknown on this host is treated as a typo \
            unless --even-if-unknown is given.

            Exit codes: 0 enforced on this host; 1 signing failed, the policy was rejected, or a local \
            sidecar does not enforce it yet; 64 invalid argument.
            """)

    @Argument(
        help: ArgumentHelp(
            """
            NAME or NAMESPACE/NAME; an instance ID (or a prefix, for an instance on this host or in a guest); serial:NUMBER for \
            one certificate; issuer:KEY-ID for all certificates from an issuer.
            """, valueName: "what"), completion: .workloads)
    var subjects: [String]

    @Option(help: "Reason to show in flow records and in mesh policy show.") var reason = ""

    @Flag(
        name: [.long, .customLong("unknown")],
        help: "Allow a name that is unknown on this host, such as a workload on another host.")
    var evenIfUnknown = false

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let running = try Instance.allRunning(in: paths)
        let guests: [GuestInstance] = GuestInstance.allKnownInstances(paths: paths)
        let given = reason
        let reason = try PolicyGrammar.withParseErrorAsUsageError { () throws(ConfigurationError) in
            try PolicyGrammar.validatedReason(given)
        }
        var revocations: [PolicyRevocation] = []
        for text in subjects {
            revocations.append(
                PolicyRevocation(
                    try IdentityRevoke.revocationSubject(
                        text, running, guests: guests, StoredTrustState.trustDomainName(paths),
                        ownPool: StoredPolicyReader.poolNameIfReadable(paths)),
                    reason: reason))
        }
        if !evenIfUnknown {
            try rejectUnknownNames(revocations.map(\.subject), KnownWorkloadNames(paths, running))
        }
        var draft = try PolicyDraft(following: paths)
        for revocation in revocations
        where !draft.document.revocations.contains(where: { $0.subject == revocation.subject }) {
            draft.document.revocations.append(revocation)
        }
        let rollout = try LocalPolicyDistribution(try draft.signed(), paths, within: 10)
        let names = revocations.map(\.subject.description).joined(separator: ", ")
        var output: CommandOutput = rollout.makeCommandOutput(
            changeDescription: "revoked \(names)", notes: draft.notes, json: options.json)
        output.warning +=
            rollout.auditWarning + PoolLinkStatus.warningNamingUnconfirmedPools(of: rollout.policy, paths)
        return output
    }

    private func rejectUnknownNames(
        _ revoked: [PolicyRevocation.Subject], _ known: KnownWorkloadNames
    ) throws(CommandError) {
        for (text, subject) in zip(subjects, revoked) {
            guard case .identity(let name) = subject, !known.contains(name) else { continue }
            throw CommandError(
                "the name \(name) is unknown on this host, so nothing is revoked",
                fix: (known.suggestion(for: text) ?? "if it runs on another host,")
                    + " add --even-if-unknown to revoke it anyway", exitCode: 64)
        }
    }

    static func revocationSubject(
        _ text: String, _ running: [Instance], guests: [GuestInstance] = [], _ domain: String?,
        ownPool: PoolName? = nil
    ) throws(CommandError) -> PolicyRevocation.Subject {
        for kind in ["serial", "issuer", "instance", "identity"] where text.hasPrefix("\(kind):") {
            let value = String(text.dropFirst(kind.count + 1))
            return try PolicyGrammar.withParseErrorAsUsageError { () throws(ConfigurationError) in
                try PolicyGrammar.parseRevocationSubject(
                    kind: kind, value, trustDomain: domain, ownPool: ownPool)
            }
        }
        if let instance = [UInt8](hex: text).flatMap(InstanceID.init) { return .instance(instance) }
        let name = text.contains("/") || PeerName(poolArgument: text) != nil ? text : "default/\(text)"
        // A prefix of an instance id may also be a workload's name. A running workload with that name takes precedence.
        if !text.contains("/"),
            !(running.map(\.workload) + guests.map(\.workload.description)).contains(name), text.count >= 4
        {
            let found = (running.map(\.id) + guests.map(\.id.bytes.hex)).filter {
                $0.hasPrefix(text.lowercased())
            }
            guard found.count <= 1 else {
                throw CommandError("\"\(text)\" matches several instance IDs", fix: "specify more digits")
            }
            if let id = found.first.flatMap({ [UInt8](hex: $0) }).flatMap(InstanceID.init) {
                return .instance(id)
            }
        }
        return try PolicyGrammar.withParseErrorAsUsageError { () throws(ConfigurationError) in
            try PolicyGrammar.parseRevocationSubject(
                kind: "identity", name, trustDomain: domain, ownPool: ownPool)
        }
    }
}
