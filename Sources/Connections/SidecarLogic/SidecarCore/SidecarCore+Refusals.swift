// Refused attempts that never become flows: forbidden names, and ports without a listener. A distinct refusal is normally
// recorded once, with its cause, such as a missing configuration entry. Repeats are counted, and the counts are recorded at
// shutdown.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// Records a query for an external name that `egress` doesn't list.
    mutating func recordRefusedExternalDNSQuery(_ question: NameServiceQuery) {
        guard question.kind != .ptr else { return }
        recordRefusedLookupOrConnection(
            name: question.name, port: ServicePort(0, .tcp), rule: RefusalAdvice.noEgress, workload: nil,
            isIPv6Query: question.kind == .aaaa)
    }

    /// Records the refusal of a name that only the `public` egress rule permits, but that resolves to the private `address`.
    mutating func recordRefusedPrivateAddress(_ host: String, resolvedTo address: IPAddress?) {
        guard let address else { return }
        recordRefusedLookupOrConnection(
            name: "\(address)", port: ServicePort(0, .tcp),
            rule: "\(RefusalAdvice.noEgress): public excludes private addresses, and \(host) resolves to one",
            workload: nil)
    }

    /// Records a refused DNS query for a workload that the config's `calls` doesn't list.
    mutating func recordRefusedWorkloadDNSQuery(for name: PeerName, query question: NameServiceQuery) {
        recordRefusedLookupOrConnection(
            name: MeshDNSNames.dnsName(name, namespace: configuration.workload.namespace),
            port: ServicePort(0, .tcp), rule: authorizer.authorizeOutboundByConfig(to: name, port: 0).rule,
            workload: name,
            isIPv6Query: question.kind == .aaaa)
    }

    /// Records a connection or datagram to a virtual address without a listener.
    mutating func recordConnectionWithoutListener(_ dial: RefusedConnection) {
        let port = ServicePort(dial.destination.port, dial.flowProtocol)
        guard !dial.destination.address.isMulticastOrBroadcast else {
            return recordRefusedMulticastDatagram(dial)
        }
        guard let address = addresses?.ipv4Address(for: dial.destination.address),
            let name = addresses?.peer(at: address), name != configuration.workload,
            callees[name]?.listeners.contains(port) != true
        else { return }
        let rule = reasonForMissingListener(of: name, port: port)
        recordRefusedLookupOrConnection(
            name: MeshDNSNames.dnsName(name, namespace: configuration.workload.namespace) + ":\(port.port)",
            port: port, rule: rule, workload: name, source: dial.source, destination: dial.destination)
    }

    /// Records a multicast or broadcast datagram. The sender gets no error, so it is also logged once.
    private mutating func recordRefusedMulticastDatagram(_ dial: RefusedConnection) {
        // Programs repeat their IPv4 discovery messages over IPv6. So for an IPv6 datagram, find the multicast discovery group by
        // the port alone.
        let group = MulticastDiscoveryGroup.allCases.first {
            dial.destination.address.isV6
                ? $0.endpoint.port == dial.destination.port : $0.endpoint == dial.destination
        }
        guard group == nil || !configuration.network.discovers else { return }
        let rule = group == nil ? RefusalAdvice.noMulticast : RefusalAdvice.noDiscovery
        let count = effects.count
        recordRefusedLookupOrConnection(
            name: "\(dial.destination)", port: ServicePort(dial.destination.port, .udp), rule: rule,
            workload: nil,
            source: dial.source, destination: dial.destination)
        if effects.count > count, case .record(let record)? = effects.last,
            let failure = record.refusalMessage
        {
            log(.warning, "\(failure)")
        }
    }

    /// Returns the explanation of why a port of the workload `name` has no listener.
    private func reasonForMissingListener(of name: PeerName, port: ServicePort) -> String {
        let named = authorizer.authorizeOutboundByConfig(to: name, port: port.port)
        guard named.isAllowed, callees[name] != nil else { return named.rule }
        guard hasPortVerdictsFromAnyInstance(of: name) else { return reasonForMissingSession(with: name) }
        guard let verdict = mostPermissivePortVerdicts(of: name).first(where: { $0.port == port }) else {
            return RefusalAdvice.notServed
        }
        switch verdict.verdict {
        case .deny: return verdict.rule
        case .down: return RefusalAdvice.down
        // The called workload allows this port, so its program has just opened the port or is about to.
        case .allow: return verdict.isStarting ? RefusalAdvice.down : RefusalAdvice.notReached
        }
    }

    /// Returns the explanation of why there is no session with a callee.
    func reasonForMissingSession(with name: PeerName) -> String {
        guard callees[name]?.providers.isEmpty != false else { return RefusalAdvice.notReached }
        return name.pool.flatMap(obstacle(to:)) ?? RefusalAdvice.notRunning
    }

    private mutating func recordRefusedLookupOrConnection(
        name: String, port: ServicePort, rule: String, workload: PeerName?,
        source: Endpoint? = nil, destination: Endpoint? = nil, isIPv6Query isSecondHalf: Bool = false
    ) {
        guard let credential else { return }
        let own = credential.certificate
        let link = workload.flatMap { callees[$0]?.sessions.first }
        let certificate = link.flatMap { links[$0]?.session?.certificate }
        // Names are untrusted input, and are printed on a terminal.
        let visible = String(name.map { $0.isASCII && $0 > " " && $0 != "\u{7F}" ? $0 : "?" })
        let record = FlowRecord(
            time: now.wall, event: .denied, flow: nil, direction: .outbound, port: port,
            source: FlowRecord.CallerOrCallee(
                identity: own.subjectText, version: own.workloadVersion, endpoint: source),
            destination: workload.map { recordEnd(of: $0, certificate: certificate, endpoint: destination) }
                ?? FlowRecord.CallerOrCallee(identity: "", version: "", endpoint: destination),
            isAllowed: false, rule: rule, head: policyHead ?? credential.policyHead,
            decisionEpoch: decisionEpoch.number, bytesSent: 0, bytesReceived: 0, durationMilliseconds: 0,
            reason: [RefusalAdvice.notRunning, RefusalAdvice.notReached, RefusalAdvice.poolNotReached]
                .contains(rule)
                ? .unreachable : .policy,
            attempt: FlowRecord.Attempt(visible))
        if let new = refusals.countRefusal(namingOwnPool(record), isCompanionQuery: isSecondHalf) {
            effects.append(.record(new))
        }
    }

    /// Emits a record with the count of each repeated refusal. Called at shutdown.
    mutating func emitRepeatedRefusalCounts() {
        for record in refusals.takeRepeatedRefusalRecords() { effects.append(.record(record)) }
    }
}
