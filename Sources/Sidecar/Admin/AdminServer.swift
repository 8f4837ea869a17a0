import Glibc
import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// Owns the admin socket, and routes its requests.
final class AdminServer {
    private let driver: SidecarDriver
    private var socket: AdminSocket?
    private lazy var pings = PingHandler(driver)
    private lazy var drills = CutLatencyDrillHandler(driver)
    private lazy var replacement = SidecarReplacementHandler(driver)

    init(_ driver: SidecarDriver) { self.driver = driver }

    func open() {
        let path = driver.instanceDirectory + "/" + MeshPaths.adminSocketName
        do {
            try AdminSocket.open(
                path: path, on: driver.loop, answer: { [unowned self] in respond(to: $0, $1) }
            )
            .assumeIsolated().whenSuccess { self.socket = $0 }
        } catch {
            driver.logger.error("\(error)")
        }
    }

    func close() { socket?.close() }

    /// Closes and forgets the admin socket, because the sidecar that replaces this one will take over the socket's path.
    func closeAndForgetSocket() {
        socket?.close()
        socket = nil
    }

    func respond(to request: AdminRequest, _ answer: @escaping (AdminResponse) -> Void) {
        guard let route = AdminSocketRoute(request) else {
            return answer(AdminSocketRoute.unmatchedRouteResponse(for: request))
        }
        switch route {
        case .live: answer(.text(200, "live"))
        case .ready:
            answer(readinessResponse())
        case .metrics:
            whenHTTPProxyIsUpToDate { [self] in
                answer(
                    AdminResponse(
                        status: 200, contentType: PrometheusTextWriter.contentType,
                        body: Array(MetricsHandler(driver: driver).renderMetrics().utf8)))
            }
        case .flows: answer(flowsResponse())
        case .configuration: answer(configurationResponse())
        case .status: answer(StatusHandler(driver: driver).statusResponse())
        case .identity: answer(IdentityHandler(driver: driver).identityResponse())
        case .certificates: answer(IdentityHandler(driver: driver).certificatesResponse())
        case .describeReplacement: replacement.reportReplacementInfo(answer)
        case .reload:
            let response: AdminResponse = reloadConfiguration(request.body)
            whenHTTPProxyIsUpToDate { answer(response) }
        case .renew: answer(IdentityHandler(driver: driver).startCertificateRenewal())
        case .shutdown: answer(shutDown())
        case .withdraw:
            guard driver.isBeside else {
                return answer(.text(409, "only a sidecar with --beside can be withdrawn"))
            }
            driver.drainer.redirectNewCallersToOtherInstances { answer(.text(200, "withdrawn")) }
        case .ping: pings.ping(request.body, answer)
        case .pingLarge: pings.handleLargePingRequest(request.body, answer)
        case .drill: drills.startDrill(request.body, answer)
        case .readiness: answer(setReadiness(request.body))
        case .replace: answer(replacement.startReplacement(request.body))
        case .cut: answer(cutConnectionsOfCallRule(requestBody: request.body))
        }
    }

    /// Calls `body` once the HTTP proxy process, if any, has applied the current rules and reported its counters, or after a timeout.
    private func whenHTTPProxyIsUpToDate(_ body: @escaping () -> Void) {
        if let http = driver.http { http.waitForProcessToCatchUp { _ in body() } } else { body() }
    }

    private func readinessResponse() -> AdminResponse {
        let isGuest: Bool = driver.identity.credentials?.current.chain.first?.isGuest == true
        if isGuest, !driver.identity.hasValidCertificate {
            return .text(
                503,
                "not ready: the guest's certificate has expired; the launch's standard error has the reason")
        }
        guard driver.stage == .ready, !driver.drainer.isDraining, driver.identity.hasValidCertificate else {
            return .text(503, "not ready")
        }
        if driver.isBeside, driver.drainer.isLeaving {
            return .text(503, "not ready: the sidecar is stopping")
        }
        if isGuest {
            guard driver.core.status.policy?.isOwnRevoked != true else {
                return .text(503, "not ready: the guest token was cancelled, or the workload is revoked")
            }
            guard driver.node.hasGuestHost else {
                return .text(
                    503, "not ready: no host accepts this guest; see node.log in the state directory")
            }
        }
        return .text(200, "ready")
    }

    // MARK: Flows and configuration

    private func flowsResponse() -> AdminResponse {
        let now = Now.current()
        let outside = driver.ports.portProxy?.connectedClientReports() ?? []
        let live =
            driver.core.liveFlowRecords(at: now)
            + outside.compactMap { driver.core.flowRecord(for: $0, at: now) }
        return .json { json in
            json.member("flows", array: live) { writer, record in
                writer.writeObject { record.write(to: &$0) }
            }
        }
    }

    private func configurationResponse() -> AdminResponse {
        var configuration = driver.core.configuration
        configuration.serves = driver.core.servedPorts
        return .json { json in
            json.member("config_path", driver.launch.configurationPath)
            configuration.write(to: &json)
        }
    }

    // MARK: Requests that change state

    /// Applies a configuration in canonical form, or returns an error and keeps the current configuration. Host ports that were
    /// opened before the error stay open.
    private func reloadConfiguration(_ body: [UInt8]) -> AdminResponse {
        let new: WorkloadConfiguration
        do {
            var read = try WorkloadConfiguration(canonical: body)
            (read.isBeside, read.metricsPort) = (driver.isBeside, driver.core.configuration.metricsPort)
            if read.isBeside { StandaloneSidecarMode.assignCalleeAddresses(in: &read) }
            new = driver.isGateway ? read.withoutRelayProgram : read
        } catch {
            return .text(400, "request body is not a configuration in canonical form: \(error)")
        }
        let old = driver.core.configuration
        if new.isBeside {
            do throws(ConfigurationError) {
                try StandaloneSidecarMode.checkSupported(new)
                try StandaloneSidecarMode.checkReload(from: old, to: new)
            } catch { return .text(409, "\(error)") }
        }
        // Pub/sub channels require a state store. Once the sidecar has a store, it keeps the store even if the new config needs none.
        let fixed = old.changedKeysNeedingRestart(in: new, hasStateStore: driver.replica.hasSlot)
        guard fixed.isEmpty else {
            return .text(409, "\(fixed.joined(separator: ", ")): cannot be changed without a restart")
        }
        if let problem = driver.ports.openPortsForReload(new) { return .text(409, problem) }
        let changed = old.changedReloadableKeys(in: new)
        if !changed.isEmpty {
            driver.submitToCore(.configuration(new))
            driver.channels.updateStreamChannelPatterns()
            driver.tap.warnIfEgressOverlapsMesh()
            if new.records == .required { driver.recorder.writer.openRecordFileNow() }
            driver.recorder.configureSpanExporter(for: driver.core.configuration)
            FlowRecordSweeper.saveWorkloadAccessRules(new.accessRules, in: driver.paths)
            driver.files.saveConfiguration(new)
            driver.logger.info("configuration reloaded: \(changed.joined(separator: ", "))")
            if new.isBeside {
                for line in StandaloneSidecarMode.describeCalleeAddresses(of: new) {
                    driver.logger.notice("\(line)")
                }
            }
        }
        return .json { $0.member("changed", strings: changed) }
    }

    /// Cuts the open connections of one `calls` entry. New connections are still allowed.
    private func cutConnectionsOfCallRule(requestBody body: [UInt8]) -> AdminResponse {
        let text = String(decoding: body, as: UTF8.self)
        guard let call = driver.core.configuration.calls.first(where: { $0.spelling == text }) else {
            return .text(404, "request body matches no entry in calls")
        }
        driver.submitToCore(.cutCalls(call.target, call.port))
        return .text(200, "cut")
    }

    /// Marks the program as ready or unready, which decides whether callers may discover it. The request normally comes from the
    /// runner, the process that supervises the host's workloads. An upgrade that replaces the sidecar may also send it.
    private func setReadiness(_ body: [UInt8]) -> AdminResponse {
        let word = String(decoding: body, as: UTF8.self)
        guard ["ready", "unready"].contains(word) else {
            return .text(400, "request body must be \"ready\" or \"unready\"")
        }
        driver.submitToCore(.readiness(word == "ready"))
        return .text(200, word)
    }

    /// Sends SIGTERM to the launcher, which forwards it to the workload and stops the sidecar after the
    /// workload exits.
    private func shutDown() -> AdminResponse {
        let launcher = getppid()
        guard launcher == LauncherConnection.processID, kill(launcher, SIGTERM) == 0 else {
            return .text(500, "cannot signal mesh-launch: \(SystemError("kill(\(launcher))"))")
        }
        return .json { $0.member("launcher_pid", launcher) }
    }
}

extension WorkloadConfiguration {
    /// Writes the configuration as JSON, with most keys spelled as in the config file.
    fileprivate func write(to json: inout JSONWriter) {
        json.member("workload", workload.name)
        json.member("namespace", workload.namespace)
        json.member("named", isNamed)
        json.member("version", effectiveVersion)
        json.member("command", strings: command)
        json.member("user", user.spelling)
        json.member("serves", array: serves) { writer, port in
            writer.writeObject {
                $0.member("port", port.port)
                $0.member("protocol", port.protocol.description)
                if let declared = httpProtocol(of: port) {
                    $0.member("http", declared.rawValue)
                    $0.member("to", programListeningPort(forDialled: port).port)
                    if balancesByConnection(port) { $0.member("balance", "connection") }
                }
            }
        }
        json.member("accepts", array: accepts) { writer, accept in
            writer.writeObject {
                $0.member("from", accept.from.description)
                $0.member("ports", array: accept.ports) { $0.value($1) }
                if !accept.requests.isEmpty {
                    $0.member("requests", strings: accept.requests.map(\.description))
                }
            }
        }
        json.member(
            "calls",
            strings: calls.map { call in call.port.map { "\(call.target):\($0)" } ?? "\(call.target)" })
        json.member("egress", strings: egress.map(\.spelling))
        json.member("publish", strings: publish.map(\.spelling))
        json.member("publishes", strings: publishes.map(\.spelling))
        json.member("subscribes", strings: subscribes.map(\.spelling))
        json.member("datapath", datapath.rawValue)
        json.member("consistency", consistency.rawValue)
        json.member("sockets", strings: sockets)
        json.member("listen", strings: listen)
        json.member("advertise", strings: advertise)
        json.member("records", records.rawValue)
        json.member("otlp", telemetry?.description)
    }
}
