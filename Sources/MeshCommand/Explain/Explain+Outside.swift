// Whether clients from outside the mesh may reach a workload, by the published ports that lead to it.

import HostClient
import Identity
import SidecarProtocol
import Workloads

extension Explain {
    /// - Parameter instances: all that run here.
    static func outside(
        _ clients: WorkloadName, to callee: WorkloadName, _ port: ServicePort, _ instances: [Instance],
        _ policy: CompiledPolicy?
    ) -> Explanation {
        let ends = Explain.ends(instances, policy)
        var explanation = Explanation(from: clients, to: callee, port: port)
        for own in ends.known {
            for (index, publication) in own.end.configuration.publish.enumerated()
            where own.end.configuration.leads(publication, to: callee, port) {
                explanation.add(entry: index, of: own, at: Explain.now)
            }
        }
        if explanation.findings.isEmpty {
            explanation.add(notes: ["no port of this host leads to \(callee):\(port)"])
            if let policy { explanation.add(policy, from: clients, to: callee, port) }
        }
        return explanation
    }
}

extension WorkloadConfiguration {
    /// Whether clients of a published port come to this port of a workload.
    fileprivate func leads(_ publication: Publication, to callee: WorkloadName, _ port: ServicePort) -> Bool {
        guard publication.port.protocol == port.protocol else { return false }
        if let way = way(of: publication) { return way.callee == callee && way.target == port.port }
        return workload == callee && publication.target == port.port
    }
}
