import ArgumentParser
import Deployments
import HostClient
import HostSupport
import Identity
import Inspection
import Primitives
import SidecarProtocol
import Volumes
import Workloads

struct HostsCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "hosts",
        abstract: "List, add, drain, label, back up and remove the hosts of the trust domain.",
        discussion:
            "Without ssh, mesh invite and mesh join add a host. mesh upgrade brings all to a new release.",
        subcommands: [
            HostsList.self, HostsAdd.self, Drain.self, Cordon.self, Uncordon.self, Label.self,
            HostsPromote.self,
            HostsRemove.self, HostsAccept.self, HostsBackup.self, HostsRestore.self,
        ],
        defaultSubcommand: HostsList.self)
}

struct HostsList: Command {
    static let configuration = CommandConfiguration(
        commandName: "list",
        abstract: "List the domain's hosts: where they are, since when, and their versions.",
        discussion: """
            Lists the hosts that this one has seen, first at SINCE and last at SEEN. A host counts \
            as seen now if it is connected, directly or through others. A manager can deploy, invite, remove hosts, change the \
            policy and renew certificates. An operator can deploy, lock and remove hosts. A standby can take over once no \
            manager answers. RUNS counts the instances that the domain has placed there.

            Exit codes: 0 listed; 1 no node runs here, or it doesn't answer.
            """)

    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        var output = try list()
        output.warning += HostMembership.problem(options.directories.paths)?.warning ?? ""
        return output
    }

    private func list() throws -> CommandOutput {
        let report = try HostsReport(options.directories.paths)
        if options.json { return CommandOutput(text: "\(report.json)\n") }
        let hosts: [KnownHost] = report.hosts
        let isMissing = hosts.contains { !$0.isHere && !$0.isOwn }
        let internet = isMissing ? ReachChecks.status(options.directories.paths)?.internet?.line ?? "" : ""
        let clocks = ClockChecks.findings(hosts, options.directories.paths).map { "\($0.text); \($0.fix)\n" }
            .joined()
        guard !hosts.isEmpty else {
            return CommandOutput(
                text: clocks.isEmpty
                    ? "no host is known yet, this one included: another joins by mesh invite\n" : clocks)
        }
        let absences = HostMembership.absences(hosts, at: KeyFiles.now()).map { $0 + "\n" }.joined()
        return CommandOutput(
            text: report.table + clocks + internet + absences
                + (report.managers?.wayOut.map { "no manager answers: \($0)\n" } ?? ""))
    }
}

struct HostsRemove: Command {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Take a host out of the trust domain permanently.",
        discussion: """
            Revokes its issuer, its operator's and its policy key through the domain's signed policy. \
            Sessions and flows with its programs end at once, and no host accepts its \
            keys or copies of them again. Its current orders are signed again here, so \
            workloads keep running. A manager's root is revoked too, and then certifies only the hosts that stay. To come \
            back, the host joins again (mesh join --leave).

            A standby that removes the last manager takes over. Without a policy key of its own it waits until no manager \
            has answered for ten minutes.

            Exit codes: 0 removed; 1 failed, or a sidecar here doesn't enforce it yet.
            """)

    @Argument(help: ArgumentHelp("As mesh hosts lists it.", valueName: "host")) var name: String

    @Option(help: "A note that records and mesh policy show print.") var reason = ""

    @Flag(
        help: "Become a manager in the place of a lost one; each other host confirms it by mesh hosts accept."
    )
    var takeOver = false

    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let paths = options.directories.paths
        var removal = try HostRemoval(name, paths, isForced: takeOver)
        let host = removal.host
        let place = options.directories.arguments
        try removal.prepare()
        // Before anything is changed.
        _ = try PolicyKey.installed(paths)
        let ending = try removal.revokedKeys()
        let doubtful = removal.doubtfulKeys
        SignatureRenewal.listen(options.directories)
        let exposed = ExposedSecrets.note(of: host, in: paths)
        let left = try removal.signOrdersAgain(revoking: ending)
        let words =
            ending.map { "issuer:\($0.hex)" } + ["--reason", reason.isEmpty ? "host \(host.name)" : reason]
        if let domain = DomainHosts.running(paths), domain.key != nil {
            try domain.send(
                .host(host.name, duty: PlacementOrder.removedDuty, labels: [:]), hostKeyID: host.issuerKeyID)
        }
        var answer = try IdentityRevoke.parse(words + place + (options.json ? ["--json"] : [])).answer()
        let notes = (try removal.endRoots(revoking: ending) + removal.takeoverNotes).map {
            Table.visible($0) + "\n"
        }.joined()
        answer.warning += HostsRemove.notes(
            left, doubtful + (try SignatureRenewal.strangeKeys(paths, besides: removal.hosts)))
        answer.warning += exposed
        let work = LostHome.afterRemoval(of: host.name, paths)
        guard !options.json else {
            answer.warning += notes
            return answer
        }
        return CommandOutput(
            text: "host \(host.name) is removed: its programs reach nobody, and nobody reaches them\n"
                + answer.text + notes + work, exitCode: answer.exitCode, warning: answer.warning)
    }

    /// - Parameter doubtful: keys that several hosts call their own, or none.
    private static func notes(_ left: [String], _ doubtful: [[UInt8]]) -> String {
        var notes: [String] = []
        if !left.isEmpty {
            notes.append(
                "\(left.joined(separator: ", ")) depended on its operator's key, and this host's key can't replace that: it runs"
                    + " on until its host starts again; apply it again on a host that may operate the domain")
        }
        notes += doubtful.map {
            "the key \($0.hex) goes on signing, since it isn't clear which host has it; if it was the removed one's:"
                + " mesh identity revoke issuer:\($0.hex)"
        }
        return notes.map { Table.visible("mesh: \($0)") + "\n" }.joined()
    }
}

struct HostsPromote: Command {
    static let configuration = CommandConfiguration(
        commandName: "promote", abstract: "Make another host a manager, too.",
        discussion: """
            Run it on a manager. The other host must have been invited to run everything ('*/*'). It makes a root, an \
            operator's and a policy key of its own, and no private key travels. From then on it can deploy, invite, remove \
            hosts, change the policy and renew certificates, also once this one is lost. A domain has seven managers at most.

            Exit codes: 0 it is one, or will be once it connects; 1 failed.
            """)

    @Argument(help: ArgumentHelp("As mesh hosts lists it.", valueName: "host")) var name: String
    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let name = name.lowercased()
        let paths = options.directories.paths
        let managers: DomainManagers? = try DomainManagers.refuseUnlessManager(paths)
        // The issuer knows only the hosts that this manager has let in.
        if let names = managers?.hosts.first(where: { $0.name == name })?.names, !names.isEmpty,
            !names.contains(.everything)
        {
            throw CommandError(
                "the host \(name) wasn't invited to run everything, and so can't be a manager",
                fix: "invite another one, or that one again: mesh invite --managers")
        }
        try IssuerLink.ask(.promote(host: name), paths)
        try DomainManagers.spread(paths)
        let isDone =
            try DomainManagers(paths).map { managers in
                managers.hosts.contains { $0.name == name && managers.manages($0) }
            } ?? false
        guard !options.json else {
            let facts: JSON = .object([
                "host": .text(name), "operates": .bool(true), "manager": .bool(isDone),
            ])
            return CommandOutput(text: "\(facts)\n")
        }
        return CommandOutput(
            text: isDone
                ? "\(name) is a manager\n"
                : "\(name) becomes a manager once it connects to this host, and runs this release of mesh\n")
    }
}
