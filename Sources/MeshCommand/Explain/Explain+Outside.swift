// Explains whether clients outside the mesh may reach a workload through the published ports and sites that forward to it.

import HostClient
import Identity
import SidecarProtocol
import Workloads

extension Explain {
    /// Explains a connection from outside clients to `callee`.
    ///
    /// - Parameters:
    ///   - instances: all instances running on this host.
    ///   - elsewhere: returns the callee's instances on other hosts.
    static func explainAccessFromOutsideMesh(
        clients: WorkloadName, to callee: WorkloadName, port: ServicePort, request: ExplainRequestArgument?,
        localInstances instances: [Instance],
        policy: CompiledPolicy?, paths: MeshPaths, remoteInstances elsewhere: () throws -> [FlowParticipant]
    ) rethrows -> AccessExplanation {
        let ends = Explain.queryAccessDecisionInputs(of: instances, policy: policy)
        var explanation = AccessExplanation(from: clients, to: callee, port: port)
        for own in ends.known {
            for (index, publication) in own.end.configuration.publish.enumerated()
            where own.end.configuration.forwards(publication, to: callee, port) {
                explanation.addOutsideClientDecision(publishedPortIndex: index, of: own, at: Explain.now)
            }
        }
        let sites: [WebsiteConfiguration] =
            port.protocol == .tcp
            ? DeploymentOrderDiskReader.readWorkloadSpec(of: callee, in: paths)?.placement.sites ?? [] : []
        var theirs: FlowParticipant? = ends.known.first { $0.end.configuration.workload == callee }
        if theirs == nil, !sites.isEmpty || request != nil { theirs = try elsewhere().first }
        for own in ends.known where own.end.configuration.workload == .sites {
            for site in sites where site.port == port.port && !site.deniesAllClients {
                guard
                    let index = own.end.configuration.publish.firstIndex(where: { $0.port == site.ports[0] })
                else { continue }
                explanation.addSiteAccessDecision(
                    site, portIndex: index, siteServer: own, callee: callee, calleeInstance: theirs,
                    port: port,
                    at: Explain.now)
            }
        }
        explanation.request = request
        let openers: [WorkloadName] = ends.known.filter { own in
            explanation.findings.contains { $0.instance == own.instance }
        }.map(\.end.configuration.workload)
        if let theirs {
            explanation.addHTTPRequestDecisions(
                of: [theirs], callerIdentities: openers.map { PolicySubject($0 == callee ? clients : $0) },
                isOutside: true, at: port)
        } else if request != nil, explanation.unknown.isEmpty {
            explanation.addUnresponsiveInstances(["\(callee)"])
        }
        if explanation.findings.isEmpty {
            explanation.add(notes: ["no port of this host forwards to \(callee):\(port)"])
        }
        if explanation.verdict == .unknown, let policy {
            explanation.addNameBasedPolicyVerdictNote(
                policy, from: PeerName(clients), to: PeerName(callee), port)
        }
        return explanation
    }
}

extension WorkloadConfiguration {
    /// Returns whether a published port forwards its clients to `port` of `callee`.
    fileprivate func forwards(_ publication: PortPublication, to callee: WorkloadName, _ port: ServicePort)
        -> Bool
    {
        guard publication.port.protocol == port.protocol else { return false }
        if let way = targetWorkloadAndPort(ofPublishedPort: publication) {
            return way.callee == callee && way.target == port.port
        }
        return workload == callee && publication.target == port.port
    }
}
