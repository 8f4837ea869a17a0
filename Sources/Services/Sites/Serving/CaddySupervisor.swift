// Keeps Caddy running as the workload `mesh/sites`, with the config that the sites need.
//
// Caddy opens its ports itself, because the gateway would spread one host's clients over all hosts. Caddy may not connect to
// destinations outside the mesh. Of mesh's directories, Caddy sees only the one that holds its config and admin socket. If mesh
// runs as root and `setpriv` is installed, Caddy runs as the user `caddy`, or as `nobody` if that user doesn't exist.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

struct CaddySupervisor {
    let paths: MeshPaths
    /// Whether Caddy is still starting or hasn't loaded the current config yet. Becomes false if the start times out.
    private(set) var isStarting = false
    private(set) var problem: CommandError?
    private(set) var signingProblem: CommandError?
    private(set) var blocked: [String: CommandError] = [:]
    /// The cached config, the digest of its inputs, and the period for which the cache is valid. The period ends when a
    /// certificate of the private authority is due for renewal.
    private var made: (configuration: CaddyConfiguration, source: String, from: Int, until: Int)?
    /// The result of loading the cached config into Caddy: the PID of Caddy's launcher, Caddy's ports, and the error if Caddy
    /// rejected the config.
    private var loaded: (process: Int32, ports: [ServicePort], refusal: CommandError?)?
    private var startingSince: Int?
    private(set) var controller = SiteController()
    private var caddy: CaddyExecutable?

    private static let timeoutMilliseconds = 20_000
    /// The uptime below which a reload skips the one-second connection drain, so that a new Caddy gets its first certificates promptly.
    private static let youth = MonotonicTime.Duration.seconds(15)

    /// The environment entry that is set if Caddy's launcher can open and close ports while Caddy runs. An agent of release 0.2.0
    /// sees this entry as a change and restarts Caddy, which is the restart that a sidecar of 0.2.0 needs.
    private static let livePortsMark = "CADDY_PORTS=live"

    init(paths: MeshPaths) { self.paths = paths }

    private var directory: String { paths.sitesDirectory + "/server" }
    private var configFile: String { directory + "/caddy.json" }

    /// Returns `plan` without the sites that Caddy rejects.
    mutating func removingSitesCaddyRejects(from plan: SiteServingPlan) -> SiteServingPlan {
        let found = CaddyExecutable(after: caddy)
        if found?.build != caddy?.build {
            controller.clearCheckCache()
            made = nil
        }
        caddy = found
        guard let found, plan.isWanted else { return plan }
        return controller.removingRejectedRoutes(plan) { [paths] in found.validationError(of: $0, paths) }
    }

    mutating func reconcile(
        _ plan: SiteServingPlan, _ store: SiteCredentialStore, _ runner: RunnerClient, at now: Int
    )
        throws
    {
        let row = try runner.listInstances().first { $0.workload == .sites }
        let standing = try DomainHosts(own: runner).deploymentOrder(of: .sites)?.spec
        let isUp: Bool = row?.state == .running || row?.state == .ending
        let held: [ServicePort] = isUp ? standing?.decodedConfiguration?.publish.map(\.port) ?? [] : []
        let gateway = DeploymentOrderDiskReader.readDeploymentOrder(
            forKey: PlacementOrder.storeKey(of: .gateway), scope: .host, in: paths)?.spec?
            .decodedConfiguration
        let (ports, obstacles) = SiteController.splitIntoOpenAndBlockedPorts(
            of: plan, alreadyOpen: held, gateway: gateway?.publish ?? [], obstacle: errorFromTrialBind)
        blocked = Dictionary(
            uniqueKeysWithValues: obstacles.map { ($0.description, CommandError($1.what, fix: $1.fix)) })
        isStarting = false
        problem =
            plan.isWanted && SiteExternalProgram.caddy.path == nil
            ? SiteExternalProgram.caddy.notInstalledError : nil
        guard plan.isWanted, ports.contains(where: { $0.protocol == .tcp }) else {
            if standing != nil { _ = try runner.sendRequest(.forget(.sites)) }
            unlink(configFile)
            loaded = nil
            startingSince = nil
            return
        }
        // If Caddy's executable is missing, leave the Caddy workload as it is, because a package upgrade may have removed the
        // file briefly.
        guard let caddy else { return }
        do {
            let configuration = cachedOrNewConfiguration(plan, store)
            // If release 0.2.0 started the running Caddy, don't restart Caddy just to add `livePortsMark` until its set of ports
            // changes.
            let staysEarlier: Bool =
                standing?.environment.contains(CaddySupervisor.livePortsMark) == false && held == ports
            let spec = caddySpec(plan, ports, caddy, configuration, hasLivePorts: !staysEarlier)
            let needsStart: Bool = standing?.environment != spec.environment
            // Write Caddy's config file before a start. Also rewrite it after a failed launch, because the old file may have
            // caused the failure.
            if needsStart || row?.state != .running && loaded?.process != 0 {
                try writeStartupConfig(configuration)
                loaded = (0, ports, nil)
            }
            if needsStart || standing?.compiled != spec.compiled || standing?.stopTimeout != spec.stopTimeout
                || row?.state == .stopped
            {
                _ = try runner.sendRequest(.keep(spec.encoded(), restarts: needsStart && standing != nil))
            }
            isStarting =
                try needsStart || row?.state != .running
                || !loadConfiguration(configuration, ports, into: row)
            problem = isStarting ? nil : loaded?.refusal
        } catch { problem = CommandError(error) }
        startingSince = isStarting ? startingSince ?? now : nil
        guard let startingSince, now - startingSince > CaddySupervisor.timeoutMilliseconds else { return }
        isStarting = false
        let end = row.flatMap { $0.lastEnd.isEmpty ? nil : ": it ended with \($0.lastEnd)" } ?? ""
        problem = CommandError("Caddy failed to start" + end, fix: "see mesh logs \(WorkloadName.sites)")
    }

    // MARK: Ports

    private func errorFromTrialBind(to port: ServicePort) -> ConfigurationError? {
        let what = "cannot open port \(port)"
        let isTCP = port.protocol == .tcp
        let trial = Socket.makeBound(
            to: Endpoint(IPAddress(v4: 0), port.port), isTCP ? .stream : .datagrams, isBlocking: true
        ) {
            if isTCP { Socket.set(.reuseAddress, on: $0) }
        }
        if let trial {
            close(trial)
            return nil
        }
        let code = errno
        let other = "set other ports for the site: {http: 8080, https: 8443}"
        return ConfigurationError(
            "\(what): \(errorText(code))",
            fix: PortBindFailure(code) == .privileged
                ? "allow it with sudo sysctl net.ipv4.ip_unprivileged_port_start=80, or \(other)"
                : "stop the program using the port (ss -lnp sport = :\(port.port); Debian's own Caddy: "
                    + "systemctl disable --now caddy), or \(other)"
        )
    }

    // MARK: Caddy's workload spec

    /// The unprivileged account to run Caddy as, and the path of `setpriv`. Nil if Caddy runs as this process's user.
    private static var unprivilegedAccount: (user: uid_t, group: gid_t, setpriv: String)? {
        guard geteuid() == 0,
            let setpriv = ProgramSearch.findExecutable("setpriv", directory: "/", searchPath: ""),
            let entry = (getpwnam("caddy") ?? getpwnam("nobody"))?.pointee
        else { return nil }
        return (entry.pw_uid, entry.pw_gid, setpriv)
    }

    private func caddySpec(
        _ plan: SiteServingPlan, _ ports: [ServicePort], _ caddy: CaddyExecutable,
        _ caddyConfiguration: CaddyConfiguration, hasLivePorts: Bool
    ) -> WorkloadSpec {
        var configuration = WorkloadConfiguration(workload: .sites)
        configuration.command = [caddy.path, "run", "--config", "caddy.json"]
        // Use the server directory as the working directory, because the user `caddy` can't traverse its parents.
        (configuration.sockets, configuration.image.directory) = ([directory], directory)
        configuration.publish = ports.map {
            PortPublication(
                port: $0,
                target: $0.protocol == .tcp
                    ? $0.port : caddyConfiguration.internalUDPPort(for: $0.port))
        }
        configuration.calls = Set(plan.routes.flatMap { [$0.call, $0.login].compactMap { $0 } }).sorted {
            $0.spelling < $1.spelling
        }
        // Drop privileges with `setpriv` instead of the `user:` setting. With `user:`, the launcher itself would run as that
        // user, and couldn't reach Caddy's directory.
        if let (user, group, setpriv) = CaddySupervisor.unprivilegedAccount {
            configuration.command.insert(
                contentsOf: [
                    setpriv, "--reuid=\(user)", "--regid=\(group)", "--clear-groups", "--no-new-privs",
                ], at: 0)
        }
        var spec: WorkloadSpec = WorkloadSpec(settingsOf: configuration, source: "mesh", directory: "/")
        // Put Caddy's build in the environment, so that an upgrade changes the spec and restarts Caddy immediately.
        spec.environment =
            ["XDG_DATA_HOME=/proc/self/cwd", "XDG_CONFIG_HOME=/proc/self/cwd", "CADDY_BUILD=\(caddy.build)"]
            + (hasLivePorts ? [CaddySupervisor.livePortsMark] : [])
        // Use a short stop timeout, because a stopping Caddy no longer listens while it waits for its open streams.
        spec.stopTimeout = .seconds(2)
        return spec.embeddingConfiguration(configuration, runningSpec: nil)
    }

    // MARK: Caddy's config

    private mutating func cachedOrNewConfiguration(_ plan: SiteServingPlan, _ store: SiteCredentialStore)
        -> CaddyConfiguration
    {
        let source = "\(CBOR.texts((plan.routes + plan.closures).map(\.id)).shortHash) \(store.digest)"
        let now: Int = WallTime.currentSeconds()
        if let made, source == made.source, made.from <= now, now < made.until { return made.configuration }
        var records = plan.acmeNames.compactMap { store[.certificate, $0] }
        var (from, until) = (0, Int.max)
        signingProblem = nil
        if let root = store[.authority], !plan.ownAuthorityNames.isEmpty {
            do {
                guard !root.key.isEmpty else { throw CertificateRenewalScheduler.withoutKeys }
                let own = try PrivateSiteAuthority.cachedOrNewCertificates(
                    for: plan.ownAuthorityNames, by: root, paths)
                records = records + own
                from = own.map(\.begin).max() ?? from
                until = own.map(\.renewsAt).min() ?? until
            } catch {
                (signingProblem, from, until) = (CommandError(error), now, now + 60)
            }
        }
        let configuration = CaddyConfiguration(
            plan: plan, certificates: records,
            thumbprint: store[.account]?.source, keepsStreams: caddy?.keepsStreams ?? false)
        made = (configuration, source, from, until)
        loaded = nil
        return configuration
    }

    /// Writes Caddy's startup config file. The file omits HTTP/3, because the addresses for HTTP/3 depend on whether the running
    /// instance's network uses veth or slirp.
    private func writeStartupConfig(_ configuration: CaddyConfiguration) throws {
        try PrivateDirectory.createWithParents(paths.sitesDirectory, inStateDirectoryOf: paths)
        mkdir(directory, 0o700)
        // Write the file elsewhere and rename it, to avoid opening anything in a directory that Caddy owns.
        let fresh = paths.sitesDirectory + "/caddy.json"
        try KeyFiles.writeAtomically(fresh, Array(configuration.makeConfigJSON().description.utf8))
        if let account = CaddySupervisor.unprivilegedAccount {
            for path in [fresh, directory] { lchown(path, account.user, gid_t.max) }
        }
        guard rename(fresh, configFile) == 0 else { throw DiskSpace.writeError(directory) }
    }

    /// Loads the config through Caddy's admin socket; Caddy ignores an unchanged config. If Caddy accepts the config, also writes
    /// it to the startup file.
    ///
    /// - Returns: false if Caddy or its sidecar doesn't respond yet.
    private mutating func loadConfiguration(
        _ configuration: CaddyConfiguration, _ ports: [ServicePort], into row: ManagedWorkload?
    ) throws -> Bool {
        let process = row?.process ?? 0
        if let loaded, loaded.process == process, loaded.ports == ports { return true }
        // Reach the socket through `/proc/self/fd`, because the directory's path may be too long for a socket address.
        let place = try OpenSnapshotFile(directory, O_RDONLY)
        defer { withExtendedLifetime(place) {} }
        let socket = "/proc/self/fd/\(place.descriptor)/\(CaddyConfiguration.socket)"
        guard let instance = Instance.directory(ofLauncher: process, in: paths),
            case .success(let status) = AdminClient.send(
                instance + "/" + MeshPaths.adminSocketName, .get("/status"))
        else { return false }
        let addresses =
            ["127.0.0.1"] + (status.json?["datapath"].text == "veth" ? ["\(PortProxyAddress.v4)"] : [])
        let datagrams = Dictionary(ports.filter { $0.protocol == .udp }.map { ($0.port, addresses) }) { $1 }
        let request = AdminHTTPRequest.post(
            "/load", Array(configuration.makeConfigJSON(http3Addresses: datagrams).description.utf8))
        // First tell active clients to close their connections. A reload closes idle connections, and would lose a request that
        // is in transit on one.
        let closing = "\(directory)/\(CaddyConfiguration.closingFile)"
        defer { unlink(closing) }
        if let row, row.duration > CaddySupervisor.youth, (try? KeyFiles.writeAtomically(closing, [])) != nil
        {
            sleep(1)
        }
        guard case .success(let answer) = AdminClient.send([(socket, request)], timeout: 30_000)[0] else {
            return false
        }
        if answer.isOK {
            for call in controller.recordPlanAndFindRevokedBackends(configuration.plan) {
                _ = AdminClient.send(
                    instance + "/" + MeshPaths.adminSocketName, .post("/cut", Array(call.spelling.utf8)))
            }
            try writeStartupConfig(configuration)
        }
        let reason: String = CaddyExecutable.rootCause(in: answer.json?["error"].text ?? answer.text)
        let refusal = CommandError(
            "Caddy rejected its config: \(reason)", fix: "correct the most recent site change")
        loaded = (process, ports, answer.isOK ? nil : refusal)
        return true
    }
}
