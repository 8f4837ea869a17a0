import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct Join: Command {
    static let configuration = CommandConfiguration(
        commandName: "join", abstract: "Join a trust domain using a token from mesh invite.",
        discussion: """
            Returns once this host has joined and names resolve across hosts. If no token is given, it is \
            read from standard input. A token on the command line is briefly visible to other users.

            Managed workloads are stopped first, and restarted afterwards unless the domain already has \
            workloads with the same names. Stop other workloads yourself. Configs, names and state.mesh data \
            are carried over to the new trust domain. An existing local domain is moved aside.

            If this host's certificate has expired, it is renewed instead. The host keeps its name, data and \
            workloads.

            With a guest token, this command joins as a guest, and may be repeated. It starts nothing: the \
            guest is connected while a launch runs. mesh-launch runs it by itself if MESH_JOIN_FILE is set.

            Exit codes: 0 joined; 1 failed and nothing was changed, or joined but not yet connected, or \
            not yet the manager that the token makes it.
            """)

    @Argument(
        help: ArgumentHelp(
            "Join token from mesh invite; spaces are ignored.", valueName: "token"))
    var words: [String] = []

    @Option(help: "This host's name in the domain, as a single DNS label (default: its hostname).") var host:
        String?

    @Option(
        help:
            """
            Port to listen on for other hosts, unless set in the node's config file (default: 7400, or the \
            next free port).
            """
    )
    var port: UInt16?

    @Flag(help: "Leave the multi-host domain that this host is in, or was removed from.") var leave = false

    @Option(help: "File with guest tokens, one on each line.", completion: .file()) var file: String?

    /// The workload that mesh-launch is starting. If set, guest tokens for other workloads are skipped.
    @Option(help: .private) var workload: String?

    @OptionGroup var options: ReportOptions

    /// How long a host that joins as a manager waits for its keys to be signed. The host then waits as long again to be listed as
    /// a manager.
    private static let managerSeconds: Int = 15

    func validate() throws {
        guard file == nil || words.isEmpty else { throw ValidationError("give either a token or --file") }
        guard port != 0 else { throw ValidationError("--port must be 1 to 65535") }
        if let host, !WorkloadName.isDNSLabel(host) {
            throw ValidationError("invalid --host \(host): use a single label of a-z, 0-9 and -")
        }
    }

    func makeOutput() throws -> CommandOutput {
        if let file { return try joinAsGuest(GuestTokenFile.read(file)) }
        let (code, text) = try JoinTokenInput.read(words)
        if code.isForGuests { return try joinAsGuest([GuestToken(code, line: text)]) }
        let current = try StoredTrustState(options.directories.paths)
        if !leave, let current, let former = HostMembership.issuerCertificateNeedingRenewal(current) {
            return try renewCertificate(former, of: current.bundle, using: code)
        }
        // If this host is leaving its current domain, stop the internal workloads that serve that domain. They are started again
        // if this host may accept workloads from the new domain.
        if leave || !code.isOfSameDomain(current) {
            try DomainSchedulingMembership.leaveScheduling(options.directories)
        }
        var work = try JoinWorkloadMigration(options.directories)
        let answer = Result { try joinAsHost(code, current, &work) }
        DomainSchedulingMembership.joinSchedulingIfPermitted(options.directories)
        StandardError.write(work.restartWorkloads(hasJoined: (try? answer.get()) != nil))
        return try answer.get()
    }

    private func joinAsGuest(_ tokens: [GuestToken]) throws -> CommandOutput {
        guard !leave, port == nil else {
            throw CommandError(
                "--leave and --port don't apply to guests", fix: "omit the option", exitCode: 64)
        }
        let paths: MeshPaths = options.directories.paths
        let join = GuestJoiner(
            tokens: tokens, name: host ?? Join.defaultHostName(),
            workload: try workload.map(WorkloadName.init(argument:)), paths: paths)
        let (issuer, isNew) = try join.joinOrRenew()
        // Save the tokens unless MESH_JOIN_FILE already names their file, because launchers need them to renew the certificate.
        let variable: String? = getenv(MeshPaths.joinFileName).map { String(cString: $0) }
        let isKnownToLaunches: Bool = file != nil && [variable, paths.savedGuestTokenFile].contains(file)
        if !isKnownToLaunches {
            try KeyFiles.writeAtomically(paths.savedGuestTokenFile, tokens.flatMap { ($0.text + "\n").utf8 })
        }
        let (name, names): (String, [String]) = (issuer.hostName ?? "", issuer.names.map(\.description))
        if options.json {
            let facts: JSON = .object([
                "host": .text(name), "guest": .bool(true), "trust_domain": .text(issuer.trustDomain),
                "may_run": .list(names.map(JSON.text)), "not_after": .text(issuer.notAfter.rfc3339),
            ])
            return CommandOutput(text: "\(facts)\n")
        }
        let line: String =
            "this is guest \(name) in \(issuer.trustDomain): a container that has joined without "
            + "becoming a host; it may run as \(names.joined(separator: ", "))\n"
        return CommandOutput(text: isNew || !isKnownToLaunches ? line : "")
    }

    private func joinAsHost(
        _ code: JoinToken, _ current: StoredTrustState?, _ work: inout JoinWorkloadMigration
    )
        throws
        -> CommandOutput
    {
        let paths = options.directories.paths
        try checkPreconditions(code, current, ignoringWorkloads: work.managed, paths)
        let listening = try NodeListeningPort(paths, desired: port)

        try KeyFiles.makeDirectory(paths.state)
        if FileStatus(paths.requestedKeyFile) == nil {
            try KeyFiles.create(
                paths.requestedKeyFile, try KeyFiles.randomKey().withUnsafeBytes { Array($0) })
        }
        let secret = try KeyFiles.readKey(paths.requestedKeyFile)
        let key = SigningKeyPair(seed: secret)
        let request = IssuerCertificateRequest(host: host ?? Join.defaultHostName(), issuerKey: key.publicKey)
        let call = try JoinRequestExchange(code, request, signedBy: key)
        let (grant, inviter, isInvited) = try call.validatedAdmission(token: code, key: key.publicKey)

        try work.stopUserWorkloadsBeforeJoin()
        var kept = StateStoreMigration(paths)
        if let former = current?.bundle, former.id != grant.bundle.id {
            kept.notes += try FormerDomainData.setAside(leaving: former, paths)
        }
        try kept.exportStates()
        TrustDomainMigration.stopNode(paths)
        let aside = try TrustDomainMigration.moveDomainFilesAside(paths, current)
        try TrustDomainMigration.installTrustGrant(grant, issuerKey: secret, paths)
        try kept.importStates(options.directories)
        try listening.saveListenAddressToNodeConfig(addingSeeds: [call.address.description])
        // The runner was stopped if the former domain's data was set aside.
        _ = try? RunnerClient.connectOrStartIfWorkloadsExist(options.directories.value)
        let node = try RunningNodeClient(options.directories.value)
        let isLinked = try node.waitUntilAnotherNodeConnects(within: 10)
        let isReachable = isLinked ? try node.waitForInviterToConnectBack(within: 4) : nil
        let mayOperate: Bool = isLinked && grant.issuer.names.contains(.everything)
        // Wait longer if the inviting host has promised to make this host a manager, because it is then expected to sign this
        // host's keys.
        let seconds: Int = isInvited ? Join.managerSeconds : 4
        let operates: Bool = mayOperate && Join.waitForOperatorAndPolicyKeys(paths, within: seconds)
        let manages =
            operates && isInvited
            && DomainManagers.waitForRoster(paths, seconds: seconds) { roster in
                roster.managers.contains { $0.hostKeyID == key.publicKey.keyID }
            }
        let outcome = JoinReport(
            grant: grant, inviter: inviter, address: call.address, port: listening.port,
            former: current?.bundle,
            aside: aside, states: kept, isLinked: isLinked, isReachable: isReachable, operates: operates,
            manages: manages, unit: MeshNodeServiceUnit(paths), lacksRole: mayOperate && isInvited && !manages
        )
        return options.json ? outcome.json : outcome.text
    }

    /// Renews this host's invalid certificate with a join token. The host keeps its key, and so its identity in the domain.
    private func renewCertificate(_ former: Certificate, of bundle: TrustBundle, using code: JoinToken) throws
        -> CommandOutput
    {
        let paths = options.directories.paths
        let name = former.hostName ?? ""
        guard host == nil || host == name else {
            throw CommandError(
                "this host is \(name) in \(bundle.trustDomain), "
                    + "and its certificate can only be renewed under that name",
                fix: "omit --host, or join as a new host: mesh join --leave")
        }
        let listening = try NodeListeningPort(paths, desired: port)
        let secret = try KeyFiles.readKey(paths.issuerKeyFile)
        let key = SigningKeyPair(seed: secret)
        let request = IssuerCertificateRequest(host: name, issuerKey: key.publicKey)
        let call = try JoinRequestExchange(code, request, signedBy: key, former: former)
        let (grant, inviter, _) = try call.validatedAdmission(token: code, key: key.publicKey)
        // Verify that the domain and this host's identity are unchanged. An inviting host on release 0.2.0 mistakes a certificate
        // renewal for a new host's request to join.
        guard grant.bundle.id == bundle.id, grant.issuer.subject == former.subject else {
            throw CommandError(
                "\(inviter) hasn't renewed the certificate of \(name) in \(bundle.trustDomain); "
                    + "nothing has changed here",
                fix: "upgrade mesh there and create a new token, or join as a new host: mesh join --leave")
        }
        try TrustDomainMigration.installTrustGrant(grant, issuerKey: secret, paths)
        try listening.saveListenAddressToNodeConfig(addingSeeds: [call.address.description])
        TrustDomainMigration.stopNode(paths)
        let node = try RunningNodeClient(options.directories.value)
        let isLinked = try node.waitUntilAnotherNodeConnects(within: 10)
        let isReachable = isLinked ? try node.waitForInviterToConnectBack(within: 4) : nil
        try DomainSchedulingMembership.resumeAfterCertificateRenewal(options.directories)
        let outcome = JoinReport(
            grant: grant, inviter: inviter, address: call.address, port: listening.port, former: nil,
            aside: nil, states: StateStoreMigration(paths), isLinked: isLinked, isReachable: isReachable,
            operates: isLinked && grant.issuer.names.contains(.everything)
                && Join.waitForOperatorAndPolicyKeys(paths, within: 4),
            manages: false, unit: MeshNodeServiceUnit(paths), isRenewal: true)
        return options.json ? outcome.json : outcome.text
    }

    /// Performs the checks that are possible before connecting to the inviter.
    private func checkPreconditions(
        _ code: JoinToken, _ current: StoredTrustState?, ignoringWorkloads managed: [WorkloadName],
        _ paths: MeshPaths
    ) throws(CommandError) {
        guard let current else { return }
        let domain = current.bundle.trustDomain
        guard leave || !code.matchesTrustBundle(current.bundle) else {
            throw CommandError(
                "this host is in \(domain) already, as \(current.issuer?.identity?.description ?? "?")",
                fix: "if this host was removed, run mesh join --leave, otherwise there is nothing to do; "
                    + "the token is still valid for another host")
        }
        let hasPendingInvites = FileStatus(paths.hostsFile).map { $0.size > 3 } ?? false
        guard leave || (current.hasRootKey && !hasPendingInvites) else {
            throw CommandError(
                "this host is in \(domain) with other hosts, and the token is for another domain or "
                    + "predates the current managers",
                fix: "to leave the current domain, run mesh join --leave")
        }
        let running = try Instance.allRunning(in: paths).map(\.workload).filter {
            !managed.map(\.description).contains($0)
        }
        guard running.isEmpty else {
            throw CommandError(
                "\(running.joined(separator: ", ")) \(running.count == 1 ? "runs" : "run") here, under"
                    + " identities of \(domain)",
                fix: "stop \(running.count == 1 ? "it" : "them") first (mesh stop or mesh shutdown), and "
                    + "restart after joining: names and configs don't change")
        }
    }

    /// Waits until this host's keys for signing deployments and policies are certified, and returns whether that happened in
    /// time. mesh-node asks a host with a root key to certify them, but a host on an earlier release may not do so.
    private static func waitForOperatorAndPolicyKeys(_ paths: MeshPaths, within seconds: Int) -> Bool {
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + seconds * 1000
        while MonotonicTime.millisecondsExcludingSuspend() < deadline {
            if (try? OperatorKey.loadOrCreate(paths)) != nil, (try? PolicyKey.loadInstalled(paths)) != nil {
                return true
            }
            usleep(10_000)
        }
        return false
    }

    private static func defaultHostName() -> String {
        WorkloadName.dnsLabel(fromHostName: ownHostName())
    }
}

/// The outcome of a join, formatted as text or JSON.
private struct JoinReport {
    let grant: IssuerCertificateGrant
    let inviter: String
    let address: JoinToken.Address
    let port: UInt16
    let former: TrustBundle?
    let aside: String?
    let states: StateStoreMigration
    let isLinked: Bool
    let isReachable: Bool?
    let operates: Bool
    let manages: Bool
    let unit: MeshNodeServiceUnit
    var isRenewal = false
    /// Whether this host should have become a manager according to its join token, but wasn't admitted as one in time.
    var lacksRole: Bool = false

    /// A warning about what is still missing, or empty if the join is complete.
    private var warning: String {
        guard isLinked else {
            return
                "mesh: no connection with \(inviter) yet; see mesh node status, and node.log in the state directory\n"
        }
        guard lacksRole else { return "" }
        return "mesh: this host has joined, but \(inviter) hasn't made it a manager yet; "
            + "keep \(inviter) running until mesh hosts lists this host as a manager\n"
    }

    private var exitCode: Int32 { warning.isEmpty ? 0 : 1 }

    private var host: String {
        guard case .host(let name)? = grant.issuer.subject else { return "?" }
        return name
    }

    private var names: [String] { grant.issuer.names.filter { $0 != .meshOwn }.map(\.description) }

    var text: CommandOutput {
        let domain = grant.bundle.trustDomain
        var lines = ["joined the domain \(domain) as host \(host), through \(inviter)"]
        if isRenewal { lines.append("this host's certificate was renewed; its data and workloads were kept") }
        lines.append(
            names.isEmpty
                ? "this host may not run any workload: create the next token with --may-run"
                : "this host may run workloads that match \(names.joined(separator: ", "))")
        if manages {
            lines.append(
                "this host is a manager: it may operate the domain, invite and remove hosts, even if \(inviter) "
                    + "is lost"
            )
        } else if operates {
            lines.append(
                "this host may operate the domain: you can deploy, restart and stop services, and drain and remove "
                    + "hosts from here, even if \(inviter) is lost")
        }
        if let former {
            lines.append(
                "identities here changed from spiffe://\(former.trustDomain)/… to spiffe://\(domain)/…; "
                    + "names and configs are unchanged")
        }
        if let aside { lines.append("the previous domain's files are in \(aside)") }
        lines += states.notes
        switch isReachable {
        case true?: break
        case false?:
            lines.append(
                "\(inviter) can't connect to this host: programs here are reached indirectly (see mesh "
                    + "ping); for direct connections, open port \(port)/tcp on this host")
        case nil:
            lines.append(
                "other hosts connect to port \(port)/tcp of this host: open it in any firewall")
        }
        if let advice = unit.enableAtBoot() { lines.append(advice) }
        return CommandOutput(
            text: lines.map { Table.sanitized($0) + "\n" }.joined(), exitCode: exitCode, warning: warning)
    }

    var json: CommandOutput {
        let facts: JSON = .object([
            "host": .text(host), "trust_domain": .text(grant.bundle.trustDomain),
            "id": .text(grant.bundle.id.description), "inviter": .text(inviter),
            "seed": .text(address.description), "port": .number(Int(port)),
            "may_run": .list(names.map(JSON.text)),
            "former_domain": former.map { .text($0.trustDomain) } ?? .null,
            "aside": aside.map { .text($0) } ?? .null, "connected": .bool(isLinked),
            "reachable": isReachable.map { .bool($0) } ?? .null, "operates": .bool(operates),
            "manager": .bool(manages), "renewed": .bool(isRenewal),
        ])
        return CommandOutput(text: "\(facts)\n", exitCode: exitCode)
    }
}
