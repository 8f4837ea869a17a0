import AgentLogic
import ArgumentParser
import Deployments
import HostClient
import HostSupport
import Identity
import Inspection
import Orders
import Primitives
import SidecarProtocol
import Volumes
import Workloads

struct HostsCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "hosts",
        abstract: "List, add, drain, label, back up and remove the hosts of the trust domain.",
        discussion:
            """
            To add a host without SSH, use mesh invite and mesh join. To upgrade all hosts, use mesh upgrade.
            """,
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
        abstract: "List the domain's hosts, with their addresses and versions.",
        discussion: """
            SINCE and SEEN show when this host first and last saw each host. A host counts as seen now if it \
            is connected, directly or through other hosts. A manager can deploy, invite and remove hosts, \
            change the policy and renew certificates. An operator can deploy, lock and remove hosts. A \
            standby can take over if no manager responds. RUNS is the number of instances that the domain \
            has placed on the host.

            Exit codes: 0 success; 1 the local node is not running or did not respond.
            """)

    @Flag(help: "List the connected guests instead, and the host that each is connected to.") var guests:
        Bool = false

    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let paths: MeshPaths = options.directories.paths
        if let issuer = try? TrustFiles(paths)?.issuer, issuer.isGuest {
            throw CommandError(
                "this is guest \(issuer.hostName ?? ""), which doesn't track the domain's hosts",
                fix: "run this command on a host")
        }
        var output = try guests ? GuestList.output(paths, isJSON: options.json) : list()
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
                    ? "no hosts are known yet, including this host; run mesh invite to add a host\n" : clocks)
        }
        let absences = HostMembership.absences(hosts, at: KeyFiles.now()).map { $0 + "\n" }.joined()
        return CommandOutput(
            text: report.table + clocks + internet + absences
                + (report.managers?.wayOut.map { "no manager is responding: \($0)\n" } ?? ""))
    }
}

struct HostsRemove: Command {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Permanently remove a host from the trust domain.",
        discussion: """
            Revokes the host's issuer, operator key and policy key in the domain's signed policy. Sessions \
            and flows with its programs are closed immediately, and no host accepts its keys, or copies of \
            them, again. Its current deployment orders are signed again on this host, so workloads keep \
            running. A manager's root is also revoked, and stays valid only for the remaining hosts. To \
            return, the host must join again (mesh join --leave).

            A standby that removes the last manager takes over. If it has no policy key, it must wait until \
            no manager has responded for ten minutes.

            Exit codes: 0 removed; 1 failed, a local sidecar does not enforce the removal yet, or the host was \
            removed but one of its services can't start elsewhere.
            """)

    @Argument(help: ArgumentHelp("Host name, as listed by mesh hosts.", valueName: "host")) var name: String

    @Option(help: "Reason to show in flow records and in mesh policy show.") var reason = ""

    @Flag(
        help: "Replace a lost manager with this host; confirm on each other host with mesh hosts accept."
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
        var (services, failure): ([WorkloadName], String) = ([], "")
        if let domain = DomainHosts.running(paths), domain.key != nil {
            // The host is revoked even if its order can't be written, for example on a full disk.
            do {
                services = try LostHome.services(of: host.name, domain)
                try domain.changeHost(host.name, keyID: host.issuerKeyID) {
                    ($0.duty, $0.labels) = (PlacementOrder.removedDuty, [:])
                }
            } catch {
                let advice: String = "run mesh hosts drain \(host.name) --off"
                failure =
                    Table.visible("mesh: cannot release its services: \(CommandError(error).what); \(advice)")
                    + "\n"
            }
        }
        var answer = try IdentityRevoke.parse(words + place + (options.json ? ["--json"] : [])).answer()
        let notes = (try removal.endRoots(revoking: ending) + removal.takeoverNotes).map {
            Table.visible($0) + "\n"
        }.joined()
        answer.warning += HostsRemove.notes(
            left, doubtful + (try SignatureRenewal.strangeKeys(paths, besides: removal.hosts)))
        answer.warning += exposed + failure
        let (work, areRunning) = LostHome.afterRemoval(of: host.name, services: services, paths)
        if !areRunning || !failure.isEmpty { answer.exitCode = 1 }
        guard !options.json else {
            answer.warning += notes + (areRunning ? "" : work)
            return answer
        }
        return CommandOutput(
            text: "host \(host.name) is removed: all traffic to and from its programs is blocked\n"
                + answer.text + notes + work, exitCode: answer.exitCode, warning: answer.warning)
    }

    /// - Parameter doubtful: keys that several hosts call their own, or none.
    private static func notes(_ left: [String], _ doubtful: [[UInt8]]) -> String {
        var notes: [String] = []
        if !left.isEmpty {
            notes.append(
                "\(left.joined(separator: ", ")) depended on the removed host's operator key, which this "
                    + "host's key can't replace: the workload runs only until its host restarts; apply it "
                    + "again on a host that may operate the domain")
        }
        notes += doubtful.map {
            "the key \($0.hex) is still valid, because its host is unknown; if it belongs to the removed "
                + "host, run mesh identity revoke issuer:\($0.hex)"
        }
        return notes.map { Table.visible("mesh: \($0)") + "\n" }.joined()
    }
}

struct HostsPromote: Command {
    static let configuration = CommandConfiguration(
        commandName: "promote", abstract: "Promote a host to manager.",
        discussion: """
            Run this command on a manager. The other host must have been invited to run all workloads \
            ('*/*'). It generates its own root, operator key and policy key, so no private key is \
            transferred. It can then deploy, invite and remove hosts, change the policy and renew \
            certificates, even if this host is lost. A domain can have up to seven managers.

            Exit codes: 0 promoted, or will be promoted when it connects; 1 failed.
            """)

    @Argument(help: ArgumentHelp("Host name, as listed by mesh hosts.", valueName: "host")) var name: String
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
                "the host \(name) wasn't invited to run everything, and so can't be a manager: "
                    + "its join token was limited with --may-run",
                fix: "invite it again, or invite another host: mesh invite --managers")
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
