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

    func makeOutput() throws -> CommandOutput {
        let paths: MeshPaths = options.directories.paths
        if let issuer = try? StoredTrustState(paths)?.issuer, issuer.isGuest {
            throw CommandError(
                "this is guest \(issuer.hostName ?? ""), which doesn't track the domain's hosts",
                fix: "run this command on a host")
        }
        var output = try guests ? GuestListFormatter.output(paths, isJSON: options.json) : hostListOutput()
        output.warning += HostMembership.exclusionOrExpiryFinding(options.directories.paths)?.warning ?? ""
        return output
    }

    private func hostListOutput() throws -> CommandOutput {
        let report = try KnownHostsReport(options.directories.paths)
        if options.json { return CommandOutput(text: "\(report.json)\n") }
        let hosts: [KnownHost] = report.hosts
        let isMissing = hosts.contains { !$0.isHere && !$0.isOwn }
        let internet =
            isMissing
            ? ReachabilityChecks.nodeStatus(options.directories.paths)?.internet?.summaryLine ?? "" : ""
        let clocks = ClockSkewChecks.findings(hosts, options.directories.paths).map {
            "\($0.text); \($0.fix)\n"
        }
        .joined()
        guard !hosts.isEmpty else {
            return CommandOutput(
                text: clocks.isEmpty
                    ? "no hosts are known yet, including this host; run mesh invite to add a host\n" : clocks)
        }
        let absences = HostMembership.certificateExpiryWarnings(
            forHosts: hosts, at: KeyFiles.nowInWholeSeconds()
        ).map {
            $0 + "\n"
        }.joined()
        return CommandOutput(
            text: report.table + clocks + internet + absences
                + (report.managers?.takeoverAdvice.map { "no manager is responding: \($0)\n" } ?? ""))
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

    func makeOutput() throws -> CommandOutput {
        let name = name.lowercased()
        let paths = options.directories.paths
        let managers: DomainManagers? = try DomainManagers.requireManager(paths)
        // Check here that the host may run all workloads. This host's certificate authority records that right only for the hosts
        // that this host admitted.
        if let names = managers?.hosts.first(where: { $0.name == name })?.names, !names.isEmpty,
            !names.contains(.everything)
        {
            throw CommandError(
                "the host \(name) wasn't invited to run everything, and so can't be a manager: "
                    + "its join token was limited with --may-run",
                fix: "invite it again, or invite another host: mesh invite --managers")
        }
        try IssuerAdminClient.sendRetryingConnection(.promote(host: name), paths: paths)
        try DomainManagers.announceTrustBundle(paths)
        let isDone =
            try DomainManagers(paths).map { managers in
                managers.hosts.contains { $0.name == name && managers.isManagerHost($0) }
            } ?? false
        guard !options.json else {
            let facts: JSON = .object([
                "host": .text(name), "operates": .bool(true), "manager": .bool(isDone),
            ])
            return CommandOutput(text: "\(facts)\n")
        }
        return CommandOutput(
            text: isDone
                ? "\(name) is now a manager\n"
                : "\(name) isn't a manager yet; it becomes one when it next connects to this host (upgrade it first if its mesh is older)\n"
        )
    }
}
