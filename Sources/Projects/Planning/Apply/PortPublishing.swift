// How the published ports of an applied workload are opened.
//
// Only one program can have a port of a host. So the workload's config publishes nothing: its order carries the ports, and each
// host's gateway opens them. Hosts of earlier releases know no gateway. For them a domain has a second order, that of a port relay
// (`mesh/NAMESPACE-NAME`), which hosts with a gateway pass over.

import Applications
import Identity
import Orders
import Primitives
import SidecarProtocol
import Workloads

struct PortPublishing {
    private enum Way {
        case gateway
        /// A port relay on every host.
        case portRelay
        /// The only instance opens them itself.
        case direct
    }

    /// Inside the port relay's own network, one for each published port.
    private static let firstPort: UInt16 = 10_001
    /// A workload with more would take too much of the gateway's list.
    private static let gatewayPortsMaximum = Limits.configurationListMaximum / 4

    let scope: OrderScope
    let draft: PlanDraft

    /// The workload as its order has it, and its port relay where it has one.
    ///
    /// - Parameter former: the spec that holds so far.
    func split(_ applied: AppliedWorkload, after former: WorkloadSpec?) -> [AppliedWorkload] {
        var workload: AppliedWorkload = applied
        // A single instance is the same on whichever host it answers, so every host leads to it.
        if !workload.spec.placement.mayHaveSeveral {
            workload.configuration.publish = workload.configuration.publish.map {
                $0.callee == nil ? $0.onAnyHost : $0
            }
        }
        let lines = workload.configuration.publish.filter { $0.callee == nil }
        let name = workload.spec.workload
        // A spec that this host has followed alone is split already.
        let published = lines.isEmpty ? workload.spec.published : lines
        guard !published.isEmpty else { return [workload] }
        let way = lines.isEmpty ? .gateway : way(of: workload, lines, after: former)
        guard way != .direct else { return [workload] }
        var inner = workload
        inner.configuration.publish.removeAll { $0.callee == nil }
        inner.configuration.accept(name.portRelay, for: published)
        if way == .gateway {
            inner.configuration.accept(.gateway, for: published)
            inner.spec.published = published
        }
        return way == .gateway && scope == .host ? [inner] : [inner, portRelay(of: workload, published)]
    }

    /// The gateway, unless it would stop or restart something that works by an earlier release's way.
    private func way(of workload: AppliedWorkload, _ lines: [Publication], after former: WorkloadSpec?) -> Way
    {
        let placement = workload.spec.placement
        var isSingle = scope == .host && placement.range?.most ?? 1 <= 1
        if case .number(2...) = placement.count { isSingle = false }
        guard lines.count <= PortPublishing.gatewayPortsMaximum, scope == .domain || draft.facts.mayRunGateway
        else {
            return isSingle ? .direct : .portRelay
        }
        if former?.published.isEmpty == false { return .gateway }
        let name = workload.spec.workload
        guard isSingle else {
            // Sidecars of earlier releases ask the policy about the gateway by its own name.
            return allows(name.portRelay, name, lines) && !allows(.gateway, name, lines)
                ? .portRelay : .gateway
        }
        if let before = former.flatMap(draft.configuration),
            before.publish.contains(where: { $0.callee == nil }),
            !SpecChange(from: former, before, to: workload).needsStart
        {
            return .direct
        }
        // A gateway knows the name alone, and a rule may allow clients by the instance's version or executable.
        return allows(.outsideClients, name, lines) ? .gateway : .direct
    }

    /// Whether the policy in force allows these two names a flow at each port.
    private func allows(_ caller: WorkloadName, _ callee: WorkloadName, _ lines: [Publication]) -> Bool {
        guard let policy = draft.policy else { return true }
        return lines.allSatisfy { line in
            let question = PolicyQuestion(
                from: PolicySubject(caller), to: PolicySubject(callee),
                port: ServicePort(line.target, line.port.protocol))
            return policy.verdict(question, at: PolicyTime(draft.facts.now)).isAllowed
        }
    }

    private func portRelay(of workload: AppliedWorkload, _ published: [Publication]) -> AppliedWorkload {
        let name = workload.spec.workload
        var portRelay = WorkloadConfiguration(workload: name.portRelay)
        portRelay.command = PortTarget.command
        portRelay.datapath = workload.configuration.datapath
        portRelay.placement.count = .eachHost
        for (index, publication) in published.enumerated() {
            let port = PortPublishing.firstPort + UInt16(index)
            var own: Publication = publication.onAnyHost
            own.target = port
            portRelay.publish.append(own)
            let way = PortTarget(
                port: ServicePort(port, publication.port.protocol), callee: name, target: publication.target)
            portRelay.command.append(way.word)
            let call = WorkloadConfiguration.Call(target: name, port: publication.target)
            if !portRelay.calls.contains(call) { portRelay.calls.append(call) }
        }
        return AppliedWorkload(portRelay, source: workload.spec.source, directory: "/")
    }
}
