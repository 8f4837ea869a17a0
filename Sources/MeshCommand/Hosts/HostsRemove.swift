import AgentLogic
import ArgumentParser
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Inspection
import Orders
import Primitives
import SidecarProtocol
import Volumes
import Workloads

struct HostsRemove: Command {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Permanently remove a host from the trust domain.",
        discussion: """
            Revokes the host's issuer, operator key and policy key in the domain's signed policy. Sessions \
            and flows with its programs are closed immediately, and no host accepts its keys, or copies of \
            them, again. Its current deployment orders are signed again on this host, so workloads keep \
            running. A manager's root is also revoked, and stays valid only for the remaining hosts. To \
            return, the host must join again (mesh join --leave).

            The guest tokens that a manager has created end with it, because it has held their secrets. If \
            the manager was retired or destroyed, and not stolen, --keep-guests keeps them. Guests of the \
            remaining tokens get up to 10 s to renew their certificates at another manager.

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

    @Flag(help: "Keep the guest tokens that this manager has created. Don't use this for a stolen host.")
    var keepGuests: Bool = false

    @Flag(name: .shortAndLong, help: "Don't ask before ending guest tokens.") var yes: Bool = false

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        var removal = try HostRemovalProcedure(name, paths, isForced: takeOver)
        let host = removal.host
        let place = options.directories.arguments
        var guests = try GuestsAffectedByManagerRemoval(removal, keeps: keepGuests, paths)
        try guests.confirmDisconnectingGuests(isConfirmed: yes)
        try removal.takeOverIfNeededAndRequestRemoval()
        // Verify that this host has a policy key before signing the deployment orders again and revoking the host.
        _ = try PolicyKey.loadInstalled(paths)
        let ending = try removal.keyIDsToRevoke()
        let doubtful = removal.ambiguousKeys
        OrderAndPolicyResigner.syncDeploymentOrders(options.directories)
        var warnings: String = RemovedHostSecretsReport.exposureWarning(for: host, in: paths)
        let left = try removal.reSignDeploymentOrders(revoking: ending)
        let words =
            (ending + guests.revokedIDs).map { "issuer:\($0.hex)" } + [
                "--reason", reason.isEmpty ? "host \(host.name)" : reason,
            ]
        var (services, failure): ([WorkloadName], String) = ([], "")
        if let domain = DomainHosts.connectIfRunning(paths), domain.key != nil {
            warnings += HostsRemove.syncWarnings(removing: host.name, domain)
            // Save an error for later instead of throwing it. The host must be revoked even if the change to its settings can't
            // be written, for example on a full disk.
            do {
                services = try LostHostFailover.servicesToRestart(fromHost: host.name, domain)
                try domain.changeHostSettings(host.name, keyID: host.issuerKeyID) {
                    ($0.duty, $0.labels) = (PlacementOrder.removedDuty, [:])
                }
            } catch {
                let advice: String = "run mesh hosts drain \(host.name) --off"
                failure = HostsRemove.warningLine(
                    "cannot release its services: \(CommandError(error).what); \(advice)")
            }
        }
        // Ignore signals if the removed host has a root key. An interruption between revoking the host and retiring its root key
        // would leave that key trusted.
        if !removal.managerRoots.isEmpty {
            for number in [SIGINT, SIGHUP, SIGPIPE] { signal(number, SIG_IGN) }
        }
        var answer = try IdentityRevoke.parse(words + place + (options.json ? ["--json"] : [])).makeOutput()
        guests.waitForGuestCertificateRenewals()
        let ended: [String] = try removal.retireRootKeys(
            revoking: ending, keeping: guests.tokenAndKeyIDsToKeepValid(limit: removal.keptIDCapacity))
        signal(SIGINT, SIG_DFL)
        let notes: String = try
            (ended + guests.outcomeNotes() + removal.takeoverNotes + linkNotes(removal, paths)).map {
                Table.sanitized($0) + "\n"
            }.joined()
        answer.warning += HostsRemove.warningsText(
            unsignedWorkloads: left,
            unrevokedKeys: doubtful
                + (try OrderAndPolicyResigner.operatorKeyIDsWithUnknownHost(paths, besides: removal.hosts)))
        answer.warning += warnings + failure
        let (work, areRunning) = LostHostFailover.restartServicesOfRemovedHost(
            host.name, services: services, paths)
        if !areRunning || !failure.isEmpty { answer.exitCode = 1 }
        guard !options.json else {
            if let tokens = guests.json, let report = JSON(parsing: Array(answer.text.utf8)) {
                answer.text = "\(report.addingMembers(["guest_tokens": tokens]))\n"
            }
            answer.warning += notes + (areRunning ? "" : work)
            return answer
        }
        return CommandOutput(
            text: "removed host \(host.name): all traffic to and from its programs is blocked\n"
                + answer.text + notes + work, exitCode: answer.exitCode, warning: answer.warning)
    }

    /// Linked pools can't verify a takeover that the hosts must confirm by a code.
    private func linkNotes(_ removal: HostRemovalProcedure, _ paths: MeshPaths) throws(CommandError)
        -> [String]
    {
        guard removal.hasTakenOverByCode else { return [] }
        let names: [String] = PoolLinks(of: try StoredPolicyReader.allPolicies(paths)).usable.map(
            \.pool.description)
        guard !names.isEmpty else { return [] }
        return [
            "linked pools can't verify this takeover; link them again with mesh pool invite and mesh pool link: "
                + names.joined(separator: ", ")
        ]
    }

    /// Formats two kinds of warning: workloads that the removed host had signed and this host couldn't sign again, and keys that
    /// weren't revoked.
    ///
    /// - Parameter doubtful: keys whose owner is unclear, because several hosts claim them or none does.
    private static func warningsText(unsignedWorkloads left: [String], unrevokedKeys doubtful: [[UInt8]])
        -> String
    {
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
        return notes.map(warningLine).joined()
    }

    private static func syncWarnings(removing host: String, _ domain: DomainHosts) -> String {
        ((try? SyncedCopyDrain.warningsOnRemoval(of: host, domain)) ?? []).map(warningLine).joined()
    }

    private static func warningLine(_ text: String) -> String { Table.sanitized("mesh: \(text)") + "\n" }
}
