// The workload's attempts that never become flows: names that it may not resolve, and ports that nobody listens on.
// Each is on record once, with the line that would allow it.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// A name outside the mesh that `egress` doesn't list.
    mutating func refused(name question: NameQuestion) {
        guard question.kind != .ptr else { return }
        note(
            tried: question.name, port: ServicePort(0, .tcp), rule: Remedy.noEgress, workload: nil,
            isSecondHalf: question.kind == .aaaa)
    }

    /// A name that only `public` permits, and that has no public address: it leads to this one, or to none at all.
    mutating func refused(_ host: String, leadingTo address: IPAddress?) {
        guard let address else { return }
        note(
            tried: "\(address)", port: ServicePort(0, .tcp),
            rule: "\(Remedy.noEgress): public excludes private addresses, and \(host) resolves to one",
            workload: nil)
    }

    /// A workload that `calls` doesn't name.
    mutating func refused(_ name: WorkloadName, _ question: NameQuestion) {
        note(
            tried: MeshNames.spell(name, namespace: configuration.workload.namespace),
            port: ServicePort(0, .tcp), rule: authorizer.mayName(name, port: 0).rule, workload: name,
            isSecondHalf: question.kind == .aaaa)
    }

    /// A connection, or a datagram, to a virtual address without a listener.
    mutating func refused(_ dial: RefusedDial) {
        let port = ServicePort(dial.destination.port, dial.flowProtocol)
        guard !dial.destination.address.isForMany else { return refused(multicast: dial) }
        guard let address = addresses?.v4(of: dial.destination.address),
            let name = addresses?.workload(at: address), name != configuration.workload,
            callees[name]?.listeners.contains(port) != true
        else { return }
        let rule = why(name, port)
        note(
            tried: MeshNames.spell(name, namespace: configuration.workload.namespace) + ":\(port.port)",
            port: port, rule: rule, workload: name, source: dial.source, destination: dial.destination)
    }

    /// A multicast or broadcast datagram. Its sender hears of no error, and so the log says it, once.
    private mutating func refused(multicast dial: RefusedDial) {
        // Programs send the same by IPv6, which adds nothing.
        let group = DiscoveryGroup.allCases.first {
            dial.destination.address.isV6
                ? $0.endpoint.port == dial.destination.port : $0.endpoint == dial.destination
        }
        guard group == nil || !configuration.network.discovers else { return }
        let rule = group == nil ? Remedy.noMulticast : Remedy.noDiscovery
        let count = effects.count
        note(
            tried: "\(dial.destination)", port: ServicePort(dial.destination.port, .udp), rule: rule,
            workload: nil,
            source: dial.source, destination: dial.destination)
        if effects.count > count, case .record(let record)? = effects.last,
            let failure = record.refusalMessage
        {
            log(.warning, "\(failure)")
        }
    }

    /// Why there is no listener for a port of `name`.
    private func why(_ name: WorkloadName, _ port: ServicePort) -> String {
        let named = authorizer.mayName(name, port: port.port)
        guard named.isAllowed, callees[name] != nil else { return named.rule }
        guard hasSpoken(name) else { return absence(of: name) }
        guard let verdict = ports(of: name).first(where: { $0.port == port }) else { return Remedy.notServed }
        switch verdict.verdict {
        case .deny: return verdict.rule
        case .down: return Remedy.down
        // The port has just been opened, or is about to be.
        case .allow: return verdict.isStarting ? Remedy.down : Remedy.notReached
        }
    }

    /// Why there is no session with a callee.
    func absence(of name: WorkloadName) -> String {
        callees[name]?.providers.isEmpty == false ? Remedy.notReached : Remedy.notRunning
    }

    private mutating func note(
        tried name: String, port: ServicePort, rule: String, workload: WorkloadName?,
        source: Endpoint? = nil, destination: Endpoint? = nil, isSecondHalf: Bool = false
    ) {
        guard let credential else { return }
        let own = credential.certificate
        let link = workload.flatMap { callees[$0]?.sessions.first }
        let certificate = link.flatMap { links[$0]?.session?.certificate }
        let identity = workload.map {
            SPIFFEIdentity(trustDomain: own.trustDomain, subject: .workload($0)).description
        }
        // Names come from the workload, and go to a terminal.
        let visible = String(name.map { $0.isASCII && $0 > " " && $0 != "\u{7F}" ? $0 : "?" })
        let record = FlowRecord(
            time: now.wall, event: .denied, flow: nil, direction: .outbound, port: port,
            source: FlowRecord.End(
                identity: own.subjectText, version: own.workloadVersion, endpoint: source),
            destination: FlowRecord.End(
                identity: identity ?? "", version: certificate?.workloadVersion ?? "", endpoint: destination),
            isAllowed: false, rule: rule, head: policyHead ?? credential.policyHead,
            decisionEpoch: decisionEpoch.number, bytesSent: 0, bytesReceived: 0, durationMilliseconds: 0,
            reason: rule == Remedy.notRunning || rule == Remedy.notReached ? .unreachable : .policy,
            attempt: FlowRecord.Attempt(visible))
        if let new = refusals.add(record, isSecondHalf: isSecondHalf) { effects.append(.record(new)) }
    }

    /// At shutdown: records the count of each repeated refusal.
    mutating func recordRepetitions() {
        for record in refusals.takeRepetitions() { effects.append(.record(record)) }
    }
}
