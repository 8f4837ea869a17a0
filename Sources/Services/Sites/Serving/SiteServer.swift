// Keeps Caddy running as the workload `mesh/sites`, with the config that the sites need.
//
// It opens its ports itself and not by the gateway, which would spread a host's clients over all hosts. It has no egress, and
// sees one directory of mesh's, with its config and its admin socket. Under root it runs as the user `caddy`.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

struct SiteServer {
    let paths: MeshPaths
    /// Whether Caddy is on its way to the present config.
    private(set) var isStarting = false
    private(set) var problem: CommandError?
    private(set) var signingProblem: CommandError?
    private(set) var blocked: [String: CommandError] = [:]
    /// The config, the digest of all that it was made from, and the time in which none of its certificates is due or from the future.
    private var made: (configuration: CaddyConfiguration, source: String, from: Int, until: Int)?
    /// The launch that has loaded or refused that config, with these ports.
    private var loaded: (process: Int32, ports: [ServicePort], refusal: CommandError?)?
    private var startingSince: Int?
    private(set) var controller = SiteController()
    private var caddy: CaddyProgram?

    private static let timeoutMilliseconds = 20_000
    /// A Caddy that has just begun gets its first certificates without a pause.
    private static let youth = MonotonicTime.Duration.seconds(15)

    /// In the spec of a Caddy whose launcher opens and closes ports while it runs. An agent of 0.2.0 restarts such a Caddy, as
    /// its sidecar needs.
    private static let livePortsMark = "CADDY_PORTS=live"

    init(paths: MeshPaths) { self.paths = paths }

    private var directory: String { paths.sitesDirectory + "/server" }
    private var file: String { directory + "/caddy.json" }

    /// The plan without the sites that Caddy refuses.
    mutating func admitted(_ plan: SitePlan) -> SitePlan {
        let found = CaddyProgram(after: caddy)
        if found?.build != caddy?.build {
            controller.forgetChecks()
            made = nil
        }
        caddy = found
        guard let found, plan.isWanted else { return plan }
        return controller.admitted(plan) { [paths] in found.refusal(of: $0, paths) }
    }

    mutating func keep(_ plan: SitePlan, _ store: SiteStore, _ runner: RunnerClient, at now: Int) throws {
        let row = try runner.list().first { $0.workload == .sites }
        let standing = try DomainHosts(own: runner).order(of: .sites)?.spec
        let isUp: Bool = row?.state == .running || row?.state == .ending
        let held: [ServicePort] = isUp ? standing?.typed?.publish.map(\.port) ?? [] : []
        let gateway = StoredOrders.order(PlacementOrder.key(of: .gateway), .host, in: paths)?.spec?.typed
        let (ports, obstacles) = SiteController.ports(
            of: plan, held: held, gateway: gateway?.publish ?? [], obstacle: obstacle)
        blocked = Dictionary(
            uniqueKeysWithValues: obstacles.map { ($0.description, CommandError($1.what, fix: $1.fix)) })
        isStarting = false
        problem = plan.isWanted && SiteTool.caddy.path == nil ? SiteTool.caddy.missing : nil
        guard plan.isWanted, ports.contains(where: { $0.protocol == .tcp }) else {
            if standing != nil { _ = try runner.ask(.forget(.sites)) }
            unlink(file)
            loaded = nil
            startingSince = nil
            return
        }
        // An upgrade of its package may have removed it for a moment.
        guard let caddy else { return }
        do {
            let configuration = configuration(plan, store)
            // A launcher of 0.2.0 goes on until it lacks a port.
            let staysEarlier: Bool =
                standing?.environment.contains(SiteServer.livePortsMark) == false && held == ports
            let spec = caddySpec(plan, ports, caddy, configuration, hasLivePorts: !staysEarlier)
            let needsStart: Bool = standing?.environment != spec.environment
            // A launch that has failed may have failed for the file, and so gets the present config.
            if needsStart || row?.state != .running && loaded?.process != 0 {
                try write(configuration)
                loaded = (0, ports, nil)
            }
            if needsStart || standing?.compiled != spec.compiled || standing?.stopTimeout != spec.stopTimeout
                || row?.state == .stopped
            {
                _ = try runner.ask(.keep(spec.encoded(), restarts: needsStart && standing != nil))
            }
            isStarting =
                try needsStart || row?.state != .running
                || !load(configuration, ports, into: row)
            problem = isStarting ? nil : loaded?.refusal
        } catch { problem = CommandError(error) }
        startingSince = isStarting ? startingSince ?? now : nil
        guard let startingSince, now - startingSince > SiteServer.timeoutMilliseconds else { return }
        isStarting = false
        let end = row.flatMap { $0.lastEnd.isEmpty ? nil : ": it ended with \($0.lastEnd)" } ?? ""
        problem = CommandError("Caddy failed to start" + end, fix: "see mesh logs \(WorkloadName.sites)")
    }

    // MARK: Ports

    private func obstacle(to port: ServicePort) -> ConfigurationError? {
        let what = "cannot open port \(port)"
        let isTCP = port.protocol == .tcp
        let trial = Socket.bound(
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
            fix: PortFailure(code) == .privileged
                ? "allow it with sudo sysctl net.ipv4.ip_unprivileged_port_start=80, or \(other)"
                : "stop the program using the port (ss -lnp sport = :\(port.port); Debian's own Caddy: "
                    + "systemctl disable --now caddy), or \(other)"
        )
    }

    // MARK: The workload

    /// Nil where Caddy runs as this process does.
    private static var account: (user: uid_t, group: gid_t, setpriv: String)? {
        guard geteuid() == 0, let setpriv = ProgramSearch.find("setpriv", directory: "/", searchPath: ""),
            let entry = (getpwnam("caddy") ?? getpwnam("nobody"))?.pointee
        else { return nil }
        return (entry.pw_uid, entry.pw_gid, setpriv)
    }

    private func caddySpec(
        _ plan: SitePlan, _ ports: [ServicePort], _ caddy: CaddyProgram,
        _ caddyConfiguration: CaddyConfiguration, hasLivePorts: Bool
    ) -> WorkloadSpec {
        var configuration = WorkloadConfiguration(workload: .sites)
        configuration.command = [caddy.path, "run", "--config", "caddy.json"]
        // The user caddy can't pass the directories above it, so it begins there.
        (configuration.sockets, configuration.image.directory) = ([directory], directory)
        configuration.publish = ports.map {
            Publication(
                port: $0,
                target: $0.protocol == .tcp
                    ? $0.port : caddyConfiguration.datagramPort(for: $0.port))
        }
        configuration.calls = Set(plan.routes.flatMap { [$0.call, $0.login].compactMap { $0 } }).sorted {
            $0.spelling < $1.spelling
        }
        // With `user:` the launch itself would be that user's, and couldn't reach the directory.
        if let (user, group, setpriv) = SiteServer.account {
            configuration.command.insert(
                contentsOf: [
                    setpriv, "--reuid=\(user)", "--regid=\(group)", "--clear-groups", "--no-new-privs",
                ], at: 0)
        }
        var spec: WorkloadSpec = WorkloadSpec(settingsOf: configuration, source: "mesh", directory: "/")
        // Another build of Caddy is a change, and so is started at once.
        spec.environment =
            ["XDG_DATA_HOME=/proc/self/cwd", "XDG_CONFIG_HOME=/proc/self/cwd", "CADDY_BUILD=\(caddy.build)"]
            + (hasLivePorts ? [SiteServer.livePortsMark] : [])
        // A Caddy that ends listens no more, and waits for its streams.
        spec.stopTimeout = .seconds(2)
        return spec.embedding(configuration, continuing: nil)
    }

    // MARK: The config

    private mutating func configuration(_ plan: SitePlan, _ store: SiteStore) -> CaddyConfiguration {
        let source = "\(CBOR.texts((plan.routes + plan.closures).map(\.id)).shortHash) \(store.digest)"
        let now: Int = WallTime.currentSeconds()
        if let made, source == made.source, made.from <= now, now < made.until { return made.configuration }
        var records = plan.acmeNames.compactMap { store[.certificate, $0] }
        var (from, until) = (0, Int.max)
        signingProblem = nil
        if let root = store[.authority], !plan.ownAuthorityNames.isEmpty {
            do {
                guard !root.key.isEmpty else { throw SiteRenewal.withoutKeys }
                let own = try OwnAuthority.certificates(for: plan.ownAuthorityNames, by: root, paths)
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

    /// The file has no HTTP/3, whose addresses depend on the launch's datapath.
    private func write(_ configuration: CaddyConfiguration) throws {
        try PrivateDirectory.make(paths.sitesDirectory, in: paths)
        mkdir(directory, 0o700)
        // Caddy owns the directory, so nothing in it is opened.
        let fresh = paths.sitesDirectory + "/caddy.json"
        try KeyFiles.replace(fresh, Array(configuration.json().description.utf8))
        if let account = SiteServer.account {
            for path in [fresh, directory] { lchown(path, account.user, gid_t.max) }
        }
        guard rename(fresh, file) == 0 else { throw DiskSpace.failure(directory) }
    }

    /// Caddy passes over a config that it has already. One that it refuses doesn't reach the file, so its next start finds the
    /// last good one.
    ///
    /// - Returns: false while Caddy doesn't answer.
    private mutating func load(
        _ configuration: CaddyConfiguration, _ ports: [ServicePort], into row: ManagedWorkload?
    ) throws -> Bool {
        let process = row?.process ?? 0
        if let loaded, loaded.process == process, loaded.ports == ports { return true }
        // The directory's own path may be too long for a socket's address.
        let place = try CopiedFile(directory, O_RDONLY)
        defer { withExtendedLifetime(place) {} }
        let socket = "/proc/self/fd/\(place.descriptor)/\(CaddyConfiguration.socket)"
        guard let instance = Instance.directory(ofLauncher: process, in: paths),
            case .success(let status) = AdminClient.ask(
                instance + "/" + MeshPaths.adminSocketName, .get("/status"))
        else { return false }
        let addresses =
            ["127.0.0.1"] + (status.json?["datapath"].text == "veth" ? ["\(PortProxyAddress.v4)"] : [])
        let datagrams = Dictionary(ports.filter { $0.protocol == .udp }.map { ($0.port, addresses) }) { $1 }
        let request = AdminQuery.post(
            "/load", Array(configuration.json(datagrams: datagrams).description.utf8))
        // A reload closes idle connections, on which a request may be under way. So busy clients are told to close theirs first.
        let closing = "\(directory)/\(CaddyConfiguration.closingFile)"
        defer { unlink(closing) }
        if let row, row.duration > SiteServer.youth, (try? KeyFiles.replace(closing, [])) != nil { sleep(1) }
        guard case .success(let answer) = AdminClient.ask([(socket, request)], timeout: 30_000)[0] else {
            return false
        }
        if answer.isOK {
            for call in controller.noteLoaded(configuration.plan) {
                _ = AdminClient.ask(
                    instance + "/" + MeshPaths.adminSocketName, .post("/cut", Array(call.spelling.utf8)))
            }
            try write(configuration)
        }
        let reason: String = CaddyProgram.cause(in: answer.json?["error"].text ?? answer.text)
        let refusal = CommandError(
            "Caddy rejected its config: \(reason)", fix: "correct the most recent site change")
        loaded = (process, ports, answer.isOK ? nil : refusal)
        return true
    }
}
