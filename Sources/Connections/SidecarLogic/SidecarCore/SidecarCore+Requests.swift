// Flows to HTTP ports, and the records of their refused requests.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// The caller of an inbound flow, and the served port that it has dialled.
    package func origin(of id: FlowHandle) -> (peer: PolicySubject, source: Endpoint, port: ServicePort)? {
        guard let flow = flows[id], let link = flow.link, var peer = links[link]?.peer?.subject else {
            return nil
        }
        // No rule matches these, so all instances of one version share a grant.
        (peer.instance, peer.serial, peer.guestTokenID, peer.issuerKeyID) = (nil, nil, nil, [])
        return (peer, flow.source, flow.port)
    }

    package func grant(for peer: PolicySubject, port: ServicePort, at now: Now) -> RequestGrant {
        authorizer.grant(for: peer, port: port, at: now)
    }

    /// - Parameter id: the request's flow, which may have ended; nil for a client of the workload's own published port.
    mutating func recordRefusal(_ refused: RefusedRequest, on id: FlowHandle?) {
        guard let credential else { return }
        let own = credential.certificate
        let peer = SPIFFEIdentity(trustDomain: own.trustDomain, subject: .workload(refused.peer))
        let version: String? = id.flatMap { flows[$0]?.link }.flatMap {
            links[$0]?.session?.certificate.workloadVersion
        }
        let name: String = MeshNames.spell(
            configuration.workload, namespace: configuration.workload.namespace)
        let record = FlowRecord(
            time: now.wall, event: refused.isEnforced ? .denied : .minute, flow: nil, direction: .inbound,
            port: refused.port,
            source: FlowRecord.End(
                identity: id == nil ? "" : "\(peer)", version: version ?? "", endpoint: refused.source),
            destination: FlowRecord.End(
                identity: own.subjectText, version: own.workloadVersion,
                endpoint: ownAddress.map { Endpoint($0, refused.port.port) }),
            isAllowed: !refused.isEnforced,
            rule: refused.isEnforced
                ? refused.refusal.rule : "request \(refused.request) (audit: \(refused.refusal.rule))",
            head: policyHead ?? credential.policyHead,
            decisionEpoch: decisionEpoch.number, bytesSent: 0, bytesReceived: 0, durationMilliseconds: 0,
            reason: refused.isEnforced ? .policy : nil,
            attempt: FlowRecord.Attempt(
                "\(refused.request) at \(name):\(refused.port.port)", request: refused.request))
        effects.append(.record(record))
    }
}
