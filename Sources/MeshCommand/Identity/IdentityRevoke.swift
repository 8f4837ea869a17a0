import ArgumentParser
import ConfigFiles
import HostClient
import HostSupport
import Primitives
import SidecarProtocol
import Workloads

struct IdentityRevoke: Command {
    static let configuration = CommandConfiguration(
        commandName: "revoke",
        abstract: "Revoke an identity, instance or certificate permanently, and cut its flows.",
        discussion: """
            Adds the revocations to the policy, and signs it (needs this host's policy key). Their \
            sessions and flows end at once, and issuers refuse them certificates. To \
            undo one, edit the output of mesh policy show and apply it with --replace.

            A name that nothing here has had is refused without --even-if-unknown: it may be misspelt, and \
            a revocation is permanent.

            Exit codes: 0 in force here; 1 not signed, not taken, or a sidecar here doesn't enforce it yet; \
            64 an argument is wrong.
            """)

    @Argument(
        help: ArgumentHelp(
            """
            NAME or NAMESPACE/NAME; an instance's id, or its first digits where it runs here; serial:NUMBER of \
            one certificate; issuer:KEY-ID of all that an issuer has signed.
            """, valueName: "what"), completion: .workloads)
    var subjects: [String]

    @Option(help: "A note that records and mesh policy show print.") var reason = ""

    @Flag(
        name: [.long, .customLong("unknown")],
        help: "Also a name that nothing here has had, such as one on another host.")
    var evenIfUnknown = false

    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let paths = options.directories.paths
        let running = try Instance.all(in: paths)
        let given = reason
        let reason = try PolicyGrammar.stated { () throws(ConfigurationError) in
            try PolicyGrammar.reason(given)
        }
        var revocations: [PolicyRevocation] = []
        for text in subjects {
            revocations.append(
                PolicyRevocation(
                    try IdentityRevoke.subject(text, running, TrustFiles.ownDomain(paths)), reason: reason))
        }
        if !evenIfUnknown { try refuseUnknown(revocations.map(\.subject), KnownNames(paths, running)) }
        var draft = try PolicyDraft(following: paths)
        for revocation in revocations
        where !draft.document.revocations.contains(where: { $0.subject == revocation.subject }) {
            draft.document.revocations.append(revocation)
        }
        let rollout = try PolicyRollout(try draft.signed(), paths, within: 10)
        let names = revocations.map(\.subject.description).joined(separator: ", ")
        return rollout.answer("revoked \(names)", notes: draft.notes, json: options.json)
    }

    private func refuseUnknown(
        _ revoked: [PolicyRevocation.Subject], _ known: KnownNames
    ) throws(CommandError) {
        for (text, subject) in zip(subjects, revoked) {
            guard case .identity(let name) = subject, !known.has(name) else { continue }
            throw CommandError(
                "nothing here has had the name \(name), so nothing is revoked",
                fix: (known.suggestion(for: text) ?? "where it runs on another host,")
                    + " add --even-if-unknown to revoke it all the same", exitCode: 64)
        }
    }

    static func subject(
        _ text: String, _ running: [Instance], _ domain: String?
    ) throws(CommandError) -> PolicyRevocation.Subject {
        for kind in ["serial", "issuer", "instance", "identity"] where text.hasPrefix("\(kind):") {
            let value = String(text.dropFirst(kind.count + 1))
            return try PolicyGrammar.stated { () throws(ConfigurationError) in
                try PolicyGrammar.revoked(kind, value, trustDomain: domain)
            }
        }
        if let instance = [UInt8](hex: text).flatMap(InstanceID.init) { return .instance(instance) }
        let name = text.contains("/") ? text : "default/\(text)"
        // The first digits of an instance's id may be a workload's name too; one that runs decides.
        if !text.contains("/"), !running.contains(where: { $0.workload == name }), text.count >= 4 {
            let found = running.filter { $0.id.hasPrefix(text.lowercased()) }
            guard found.count <= 1 else {
                throw CommandError("\"\(text)\" begins several instances' ids", fix: "write more digits")
            }
            if let id = found.first.flatMap({ [UInt8](hex: $0.id) }).flatMap(InstanceID.init) {
                return .instance(id)
            }
        }
        return try PolicyGrammar.stated { () throws(ConfigurationError) in
            try PolicyGrammar.revoked("identity", name, trustDomain: domain)
        }
    }
}
