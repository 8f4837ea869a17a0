// Waits until the hosts' gateways have opened or closed the ports that a deployment order publishes.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

package struct GatewayPortWaiter {
    /// The state of a published port that isn't open.
    private enum UnopenedPortState {
        /// The gateway hasn't learned of the port yet, or hasn't tried to open it.
        case underWay
        case refused(String, fix: String)
    }

    private static let timeoutMilliseconds = 30_000
    /// The time within which the gateway retries a port that another instance has just released.
    private static let retryMilliseconds = 1_500

    package let hosts: DomainHosts

    package init(hosts: DomainHosts) {
        self.hosts = hosts
    }

    /// Waits for the spec's published ports. Returns nil once they listen on every live host that reports its ports, or else the
    /// failure. In a domain, a port bound to one host's address has to open only on that host.
    package func waitForPublishedPortsToOpen(of spec: WorkloadSpec) throws(CommandError)
        -> DomainHosts.DeploymentOutcome?
    {
        guard !spec.published.isEmpty, spec.placement.count != .number(0) else { return nil }
        if let failure = try waitForLocalPorts(of: spec) { return failure }
        return hosts.scope == .domain ? try waitForRemotePorts(of: spec) : nil
    }

    private func waitForRemotePorts(of spec: WorkloadSpec) throws(CommandError)
        -> DomainHosts.DeploymentOutcome?
    {
        let begin = MonotonicTime.millisecondsExcludingSuspend()
        let own = try hosts.placedWorkloads().host
        var refusedSince: Int?
        var failure: DomainHosts.DeploymentOutcome?
        try hosts.runner.wait(deadline: nil, recheckMilliseconds: RunnerClient.clockRecheck) {
            () throws(CommandError) in
            let all = try hosts.allHosts()
            let now = MonotonicTime.millisecondsExcludingSuspend()
            let waiting = all.filter { $0.isAlive && $0.hostStatus.host != own }.lazy.compactMap { host in
                host.hostStatus.details.ports.flatMap {
                    firstUnopenedPort(of: spec, in: $0, on: host.hostStatus.host)
                }
                .map {
                    (host.hostStatus, $0)
                }
            }
            guard let (host, port) = waiting.first else { return true }
            let isLate = now - begin > GatewayPortWaiter.timeoutMilliseconds
            // Postpone the failure while an instance is stopping on that host, because the instance may still hold the port.
            if case .refused(let what, let fix) = port,
                isLate || !host.assignments.values.contains(where: { $0.standing == .ending })
            {
                let since: Int = refusedSince ?? now
                refusedSince = since
                // Report the failure only after twice the gateway's retry time, or at the deadline, because the remote host
                // checks its ports only once a second.
                if isLate || now - since > 2 * GatewayPortWaiter.retryMilliseconds {
                    failure = .failed("runs, but " + what, fix: "on \(host.host): \(fix)")
                }
            } else if isLate {
                failure = .failed(
                    "runs, but the gateway on \(host.host) has not opened its ports",
                    fix: "run mesh ps and mesh check on that host")
            } else {
                refusedSince = nil
            }
            return failure != nil
        }
        return failure
    }

    private func waitForLocalPorts(of spec: WorkloadSpec) throws(CommandError)
        -> DomainHosts.DeploymentOutcome?
    {
        let begin = MonotonicTime.millisecondsExcludingSuspend()
        var refusedSince = begin
        var failure: DomainHosts.DeploymentOutcome?
        try hosts.runner.wait(deadline: nil, recheckMilliseconds: RunnerClient.sidecarRecheck) {
            () throws(CommandError) in
            let rows = try hosts.runner.listInstances()
            let now = MonotonicTime.millisecondsExcludingSuspend()
            let gateway = rows.first { $0.workload == .gateway }
            guard
                let waiting = firstUnopenedPort(
                    of: spec, in: queryPublishedPorts(of: gateway), on: "this host")
            else {
                return true
            }
            // The conflict may be temporary, because the workload's previous port relay or instance may still hold the port.
            let isPassing = rows.contains {
                $0.state == .ending || $0.workload == spec.workload.portRelay && $0.process != 0
            }
            let isLate = now - begin > GatewayPortWaiter.timeoutMilliseconds
            if case .refused(let what, let fix) = waiting, !isPassing || isLate {
                guard isLate || now - refusedSince > GatewayPortWaiter.retryMilliseconds else { return false }
                failure = .failed("runs, but " + what, fix: fix)
                return true
            }
            if isLate || gateway?.state == .waiting && gateway?.restarts ?? 0 > 2 {
                let end = gateway.flatMap { $0.lastEnd.isEmpty ? nil : ": it ended with \($0.lastEnd)" }
                failure = .failed(
                    "runs, but this host's gateway has not opened its ports" + (end ?? ""),
                    fix: "see mesh status \(WorkloadName.gateway), and mesh check")
            }
            refusedSince = now
            return failure != nil
        }
        return failure
    }

    /// Waits for up to three seconds until the ports of stopped workloads are free for reuse.
    package func waitUntilPortsClosed(_ names: [WorkloadName]) throws(CommandError) {
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + 2 * GatewayPortWaiter.retryMilliseconds
        try hosts.runner.wait(deadline: deadline, recheckMilliseconds: RunnerClient.sidecarRecheck) {
            () throws(CommandError) in
            guard let gateway = try hosts.runner.listInstances().first(where: { $0.workload == .gateway })
            else {
                return true
            }
            return gateway.state != .ending
                && !queryPublishedPorts(of: gateway).contains {
                    $0.line.callee?.local.map(names.contains) == true
                }
        }
    }

    /// Returns the ports that the gateway sidecar reports, or an empty array if it doesn't respond.
    private func queryPublishedPorts(of gateway: ManagedWorkload?) -> [GatewayPortStatus] {
        guard let gateway, gateway.state == .running,
            let directory = Instance.directory(ofLauncher: gateway.process, in: hosts.runner.paths),
            case .success(let answer) = AdminClient.send(
                directory + "/" + MeshPaths.adminSocketName, .get("/status"))
        else { return [] }
        return (answer.json?["published"].list ?? []).compactMap { entry in
            let text =
                "\(entry["port"].integer ?? 0):\(entry["to"].integer ?? 0)/\(entry["protocol"].text ?? "")"
            guard var line = try? PortPublication(parsing: text) else { return nil }
            line.address = entry["address"].text.flatMap { IPAddress(literal: $0) }
            line.callee = entry["workload"].text.flatMap(PeerName.init(written:))
            let failure = entry["errno"].integer.map(Int32.init(clamping:))
            return GatewayPortStatus(line, result: entry["listens"].bool == true ? 0 : failure)
        }
    }

    /// Returns the state of the spec's first port that isn't open, or nil if all are open.
    private func firstUnopenedPort(of spec: WorkloadSpec, in ports: [GatewayPortStatus], on host: String)
        -> UnopenedPortState?
    {
        spec.gatewayPublications.lazy.compactMap { stateIfNotOpen(of: $0, in: ports, on: host) }.first
    }

    private func stateIfNotOpen(of line: PortPublication, in ports: [GatewayPortStatus], on host: String)
        -> UnopenedPortState?
    {
        let what = "port \(line.port) of \(host) can't be published"
        guard let port = ports.first(where: { $0.line.collides(with: line) }) else {
            guard ports.count >= Limits.configurationListMaximum else { return .underWay }
            return .refused(
                "\(what): the gateway already has \(ports.count) ports", fix: "publish fewer ports")
        }
        guard port.line.callee == line.callee else {
            let holder = port.line.callee?.description ?? "another workload"
            return .refused(
                "\(what): it is in use by \(holder)", fix: "publish another port, or mesh rm \(holder)")
        }
        guard port.line.sharesSocket(with: line), port.line.target == line.target, let code = port.result
        else {
            return .underWay
        }
        let failure = PortBindFailure(code)
        if code == 0 || failure == .noAddress && hosts.scope == .domain { return nil }
        return .refused(
            "\(what): \(errorText(code))",
            fix: failure == .other ? "publish another port" : line.suggestedFix(for: failure))
    }
}
