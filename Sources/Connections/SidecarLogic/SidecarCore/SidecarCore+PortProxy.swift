// Admission rules and flow records for outside clients.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// Sends the port proxy its rules for admitting clients from outside the mesh, if the rules have changed. Closes the flows
    /// that the new rules don't allow.
    mutating func updatePortProxy() {
        let rules = PortProxyAdmissionRules(
            entries: configuration.publish.enumerated().map { index, publication in
                PortProxyAdmissionRules.Entry(
                    publication: publication,
                    decision: isBlockedByRecordQueue
                        ? .deny("cannot write flow records", .unrecorded)
                        : authorizer.outsideClientDecision(for: publication, entryIndex: index, at: now),
                    way: configuration.targetWorkloadAndPort(ofPublishedPort: publication))
            }, own: ownAddress, ownV6: ownAddress.flatMap(ipv6Equivalent))
        guard rules != portProxyRules else { return }
        portProxyRules = rules
        for (id, flow) in flowsAndBalancedConnections(where: { $0.publication != nil }).sorted(by: {
            $0.key < $1.key
        }) {
            guard let line = flow.publication else { continue }
            let decision = rules.clientAdmissionDecision(line, client: flow.source.address)
            if !decision.isAllowed { cutFlow(id, reason: decision.reason, notifyPeer: true) }
        }
        effects.append(.openPortProxy(rules))
    }

    /// Handles an outside client on a published port that forwards to a callee. The client's connection is routed as an ordinary
    /// outbound flow.
    mutating func forwardOutsideClientToCallee(
        flow id: FlowHandle, client: Endpoint, publication line: PortPublication
    ) {
        let decision = portProxyRules.clientAdmissionDecision(line, client: client.address)
        guard decision.isAllowed else { return effects.append(.cut(id, decision.reason)) }
        guard !isStopping, let name = line.callee.map(resolved), let callee = callees[name] else {
            return effects.append(.cut(id, .policy))
        }
        var flow = Flow(
            direction: .outbound, workload: name, port: ServicePort(line.target, line.port.protocol),
            source: client, destination: Endpoint(IPAddress(v4: callee.address), line.target),
            phase: .waiting, since: now.monotonic)
        flow.publication = line
        if line.isOnOwnHost { flow.route.subset = .ownHost }
        routeOutboundFlow(id, flow)
    }

    mutating func handlePortProxyReports(_ reports: [OutsideClientEventReport]) {
        for report in reports {
            if let record = flowRecord(for: report, at: now) { emit(record) }
        }
    }

    /// Returns the flow record for a port proxy report. Returns nil before the first certificate arrives, when no client is
    /// admitted anyway.
    package func flowRecord(for report: OutsideClientEventReport, at now: Now) -> FlowRecord? {
        guard let own = credential?.certificate, let head = policyHead ?? credential?.policyHead else {
            return nil
        }
        let way: PortForwardingTarget? =
            report.callee == nil ? portProxyRules.forwardingTarget(of: report.port) : nil
        let callee: PeerName? = report.callee.map(resolved) ?? way.map { PeerName($0.callee) }
        let endpoint: Endpoint? = ownAddress.map { Endpoint($0, report.port.port) }
        let port = way.map { ServicePort($0.target, report.port.protocol) } ?? report.port
        let (event, reason): (FlowRecord.Event, CloseReason?) =
            switch report.event {
            case .opened: (.open, nil)
            case .closed(let reason): (.close, reason)
            case .refused(let reason): (reason == .workloadRefused ? .refused : .denied, reason)
            }
        return FlowRecord(
            time: now.wall, event: event, flow: nil, direction: .inbound, port: port,
            source: FlowRecord.CallerOrCallee(identity: "", version: "", endpoint: report.client),
            destination: callee.map { recordEnd(of: $0, certificate: nil, endpoint: endpoint) }
                ?? FlowRecord.CallerOrCallee(
                    identity: own.subjectText, version: own.contents.workloadVersion, endpoint: endpoint),
            isAllowed: event != .denied, rule: report.rule,
            head: head, decisionEpoch: decisionEpoch.number,
            bytesSent: report.sent, bytesReceived: report.received,
            durationMilliseconds: report.milliseconds, reason: reason)
    }
}
