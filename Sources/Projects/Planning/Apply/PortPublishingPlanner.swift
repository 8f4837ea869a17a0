// Decides how the published ports of an applied workload are opened.
//
// Only one program can bind a given port of a host. So the workload's config normally publishes nothing. Instead, the workload's
// deployment order lists the ports, and each host's gateway (a sidecar for published ports) opens them. Hosts on earlier releases
// have no gateway. For those hosts, a domain also deploys a port relay workload (`mesh/NAMESPACE-NAME`), which hosts with a
// gateway ignore.

import Applications
import Identity
import Orders
import Primitives
import SidecarProtocol
import Workloads

struct PortPublishingPlanner {
    private enum PublishingMethod {
        case gateway
        /// A port relay workload on every host opens the ports.
        case portRelay
        /// The workload's single instance opens the ports itself.
        case direct
    }

    /// The first port on which a port relay (a workload that opens another workload's published ports) listens inside its own
    /// network. The relay uses consecutive ports from here, one for each published port.
    private static let firstPort: UInt16 = 10_001
    /// The most ports that one workload may publish through the gateway, the sidecar that opens a host's ports to outside
    /// clients. The limit keeps one workload from filling the gateway's port list.
    private static let gatewayPortsMaximum = Limits.configurationListMaximum / 4

    let scope: DeploymentOrderScope
    let draft: ChangePlanBuilder

    /// Returns the workloads to deploy: `applied` in the form that its deployment order uses, and then a port relay (a workload
    /// that opens the published ports) if one is needed.
    ///
    /// - Parameter former: the currently deployed spec.
    func workloadAndPortRelayToDeploy(for applied: WorkloadToApply, replacing former: WorkloadSpec?)
        -> [WorkloadToApply]
    {
        var workload: WorkloadToApply = applied
        // Publish the ports of a single-instance workload on every host, because clients reach the same instance through any host.
        if !workload.spec.placement.mayHaveSeveralInstances {
            workload.configuration.publish = workload.configuration.publish.map {
                $0.callee == nil ? $0.withoutOwnHostOption : $0
            }
        }
        let lines = workload.configuration.publish.filter { $0.callee == nil }
        let name = workload.spec.workload
        // A workload that was already deployed to just this host has its ports in `spec.published`, rather than in its config.
        let published = lines.isEmpty ? workload.spec.published : lines
        guard !published.isEmpty else { return [workload] }
        let way =
            lines.isEmpty
            ? .gateway : choosePortPublishingMethod(for: workload, ports: lines, replacing: former)
        guard way != .direct else { return [workload] }
        var inner = workload
        inner.configuration.publish.removeAll { $0.callee == nil }
        inner.configuration.allowCallsToPublishedPorts(from: name.portRelay, publications: published)
        if way == .gateway {
            inner.configuration.allowCallsToPublishedPorts(from: .gateway, publications: published)
            inner.spec.published = published
        }
        return way == .gateway && scope == .host
            ? [inner] : [inner, makePortRelayWorkload(for: workload, ports: published)]
    }

    /// Chooses how to open the published ports. Prefers the gateway, the host's shared sidecar for such ports. A workload that
    /// publishes its ports as an earlier release did keeps that method if switching would stop or restart the workload.
    private func choosePortPublishingMethod(
        for workload: WorkloadToApply, ports lines: [PortPublication], replacing former: WorkloadSpec?
    ) -> PublishingMethod {
        let placement = workload.spec.placement
        var isSingle = scope == .host && placement.range?.most ?? 1 <= 1
        if case .number(2...) = placement.count { isSingle = false }
        guard lines.count <= PortPublishingPlanner.gatewayPortsMaximum,
            scope == .domain || draft.facts.mayRunGateway
        else {
            return isSingle ? .direct : .portRelay
        }
        if former?.published.isEmpty == false { return .gateway }
        let name = workload.spec.workload
        guard isSingle else {
            // Keep using a separate relay workload for the ports if the policy allows calls from that relay but not from the
            // host's gateway. Sidecars of earlier releases treat the gateway itself as the caller when they check the policy.
            return policyAllows(name.portRelay, name, lines) && !policyAllows(.gateway, name, lines)
                ? .portRelay : .gateway
        }
        if let before = former.flatMap(draft.configuration),
            before.publish.contains(where: { $0.callee == nil }),
            !SpecChange(from: former, before, to: workload).needsStart
        {
            return .direct
        }
        // Use the host's shared gateway only if the policy allows outside clients based on the workload's name alone. A rule may
        // depend on the instance's version or executable, and the gateway knows neither.
        return policyAllows(.outsideClients, name, lines) ? .gateway : .direct
    }

    /// Returns whether the current policy allows `caller` to connect to `callee` on every port in `lines`.
    private func policyAllows(_ caller: WorkloadName, _ callee: WorkloadName, _ lines: [PortPublication])
        -> Bool
    {
        guard let policy = draft.policy else { return true }
        return lines.allSatisfy { line in
            let question = PolicyQuery(
                from: PolicySubject(caller), to: PolicySubject(callee),
                port: ServicePort(line.target, line.port.protocol))
            return policy.verdict(question, at: WallAndSteadyTime(draft.facts.now)).isAllowed
        }
    }

    private func makePortRelayWorkload(for workload: WorkloadToApply, ports published: [PortPublication])
        -> WorkloadToApply
    {
        let name = workload.spec.workload
        var portRelay = WorkloadConfiguration(workload: name.portRelay)
        portRelay.command = PortForwardingTarget.command
        portRelay.datapath = workload.configuration.datapath
        portRelay.placement.count = .eachHost
        for (index, publication) in published.enumerated() {
            let port = PortPublishingPlanner.firstPort + UInt16(index)
            var own: PortPublication = publication.withoutOwnHostOption
            own.target = port
            portRelay.publish.append(own)
            let way = PortForwardingTarget(
                port: ServicePort(port, publication.port.protocol), callee: name, target: publication.target)
            portRelay.command.append(way.commandArgument)
            let call = WorkloadConfiguration.OutboundAccessRule(target: name, port: publication.target)
            if !portRelay.calls.contains(call) { portRelay.calls.append(call) }
        }
        return WorkloadToApply(portRelay, source: workload.spec.source, directory: "/")
    }
}
