// Flows to HTTP ports, and the records of their refused requests.

import Identity
import Primitives
import SidecarProtocol
import Workloads

/// The properties of a connection that determine which HTTP requests it may carry.
package struct RequestConnectionInfo: Hashable {
    package let peer: PolicySubject
    package let isMarkedOutside: Bool
    /// The served port.
    package let port: ServicePort

    package init(peer: PolicySubject, isMarkedOutside: Bool = false, port: ServicePort) {
        self.peer = peer
        self.isMarkedOutside = isMarkedOutside
        self.port = port
    }
}

extension SidecarCore {
    /// Returns the caller of an inbound flow, the served port that it connected to, and its source endpoint.
    package func callerInfo(ofInboundFlow id: FlowHandle) -> (
        subject: RequestConnectionInfo, source: Endpoint
    )? {
        guard let flow = flows[id], let link = flow.link, var peer = links[link]?.peer?.subject else {
            return nil
        }
        // Clear the caller's per-instance fields, which no access rule looks at. All instances of one version of the caller then
        // share the same request permissions.
        (peer.instance, peer.serial, peer.guestTokenID, peer.issuerKeyID) = (nil, nil, nil, [])
        return (
            RequestConnectionInfo(peer: peer, isMarkedOutside: flow.isMarkedOutside, port: flow.port),
            flow.source
        )
    }

    package func requestPermissions(for subject: RequestConnectionInfo, at now: Now) -> HTTPRequestPermissions
    {
        authorizer.requestPermissions(
            for: subject.peer, isMarkedOutside: subject.isMarkedOutside, port: subject.port, at: now)
    }

    /// Records an HTTP request that timed out in the caller's queue and never reached the callee's sidecar.
    mutating func recordRequestTimeout(of request: String, _ reason: String, on connection: FlowHandle) {
        guard let credential, let flow = balancing.connections[connection] else { return }
        let own = credential.certificate
        let name: String = MeshDNSNames.dnsName(flow.workload, namespace: configuration.workload.namespace)
        let record = FlowRecord(
            time: now.wall, event: .denied, flow: nil, direction: .outbound, port: flow.port,
            source: FlowRecord.CallerOrCallee(
                identity: own.subjectText, version: own.workloadVersion, endpoint: flow.source),
            destination: recordEnd(of: flow.workload, certificate: nil, endpoint: flow.destination),
            isAllowed: false, rule: RequestRefusalReason.failure(reason).rule,
            head: policyHead ?? credential.policyHead,
            decisionEpoch: decisionEpoch.number, bytesSent: 0, bytesReceived: 0, durationMilliseconds: 0,
            reason: .limit,
            attempt: FlowRecord.Attempt("\(request) at \(name):\(flow.port.port)", request: request))
        emit(record)
    }

    /// Records an HTTP request that was refused, or that would have been refused outside audit mode.
    ///
    /// - Parameter id: the request's flow, which may have closed, or nil for a client of the workload's own published port.
    mutating func recordRefusedRequest(_ refused: RefusedRequestDetails, on id: FlowHandle?) {
        guard let credential else { return }
        let own = credential.certificate
        let certificate: Certificate? = id.flatMap { flows[$0]?.link }.flatMap {
            links[$0]?.session?.certificate
        }
        let name: String = MeshDNSNames.dnsName(
            configuration.workload, namespace: configuration.workload.namespace)
        let reason: CloseReason = if case .failure = refused.refusal { .protocolError } else { .policy }
        let record = FlowRecord(
            time: now.wall, event: refused.isEnforced ? .denied : .minute, flow: nil, direction: .inbound,
            port: refused.port,
            source: id == nil
                ? FlowRecord.CallerOrCallee(identity: "", version: "", endpoint: refused.source)
                : recordEnd(of: refused.peer, certificate: certificate, endpoint: refused.source),
            destination: FlowRecord.CallerOrCallee(
                identity: own.subjectText, version: own.workloadVersion,
                endpoint: ownAddress.map { Endpoint($0, refused.port.port) }),
            isAllowed: !refused.isEnforced,
            rule: refused.isEnforced
                ? refused.refusal.rule : "request \(refused.request) (audit: \(refused.refusal.rule))",
            head: policyHead ?? credential.policyHead,
            decisionEpoch: decisionEpoch.number, bytesSent: 0, bytesReceived: 0, durationMilliseconds: 0,
            reason: refused.isEnforced ? reason : nil,
            attempt: FlowRecord.Attempt(
                "\(refused.request) at \(name):\(refused.port.port)", request: refused.request))
        emit(record)
    }
}
