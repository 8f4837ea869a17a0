// What would have allowed a refusal: the line of which workload's configuration.

import Primitives

package struct Remedy: Hashable, Sendable, CustomStringConvertible {
    package let description: String

    /// Between whom something was refused, as records tell it.
    package struct Refusal {
        package var rule: String
        package var direction: FlowDirection
        package var source: WorkloadName?
        /// Nil outside the mesh.
        package var destination: WorkloadName?
        /// Of a destination outside: `example.com`, `192.0.2.1:443`.
        package var address: String
        /// 0 where only a name was asked for.
        package var port: UInt16
        package var flowProtocol: FlowProtocol

        package init(
            rule: String, direction: FlowDirection, source: WorkloadName?, destination: WorkloadName?,
            address: String, port: UInt16, flowProtocol: FlowProtocol = .tcp
        ) {
            self.rule = rule
            self.direction = direction
            self.source = source
            self.destination = destination
            self.address = address
            self.port = port
            self.flowProtocol = flowProtocol
        }
    }

    /// Nil where no line of a configuration decides.
    package init?(_ refusal: Refusal) {
        guard let source = refusal.source else { return nil }
        if let text = Remedy.ofMulticast[refusal.rule] {
            description = text
            return
        }
        if refusal.destination == nil {
            guard refusal.rule.hasPrefix(Remedy.noEgress) else { return nil }
            description = Remedy.egress(refusal)
            return
        }
        guard let destination = refusal.destination else { return nil }
        let port = refusal.port
        let isOwn = refusal.direction == .inbound
        switch refusal.rule {
        case "no rule in calls":
            let target = Remedy.spell(destination, from: source) + (port == 0 ? "" : ":\(port)")
            description = "add --call \(target), or calls: [\(target)] to its file"
        case "no rule in accepts":
            let caller = Remedy.spell(source, from: destination)
            description =
                "add --accept \(caller) to \(isOwn ? "its start" : destination.name), or accepts: [\(caller)] to "
                + (isOwn ? "its file" : "the file of \(destination.name)")
        case "not in serves", Remedy.notServed:
            let port = refusal.flowProtocol == .udp ? "\(port)/udp" : "\(port)"
            description =
                "add --serve \(port) to \(isOwn ? "its start" : destination.name), or serves: [\(port)] to "
                + (isOwn ? "its file" : "the file of \(destination.name)")
        case "workload has no name": description = "give the callee a name: --name NAME"
        case Remedy.notRunning:
            description =
                "start \(destination.name), with --name \(destination.name)"
                + (port == 0 ? "" : " --serve \(port)")
        case Remedy.notReached: description = "see mesh ping \(destination.name) for what stands between"
        case Remedy.down: description = "see what \(destination.name) itself says: nothing listens there"
        default: return nil
        }
    }

    private static func egress(_ refusal: Refusal) -> String {
        guard refusal.port == 0 else {
            return "add --egress \(refusal.address), or egress: [\"\(refusal.address)\"] to its file"
        }
        let name = MeshNames.dashed(refusal.address)
        if WorkloadName.isLabel(name) {
            return "add --call \(name) for a workload, or --egress \(refusal.address):443 for a host outside"
        }
        let target = "\(refusal.address):443"
        return "add --egress \(target) (or its other port), or egress: [\"\(target)\"] to its file"
    }

    /// As a configuration of `owner`'s namespace names it.
    private static func spell(_ name: WorkloadName, from owner: WorkloadName) -> String {
        name.namespace == owner.namespace ? name.name : name.description
    }

    // MARK: Rules that no configuration states

    package static let noEgress = "no rule in egress"
    package static let noMulticast = "multicast and broadcast aren't carried"
    package static let noDiscovery = "mDNS and SSDP aren't relayed"
    private static let ofMulticast = [
        noMulticast: "give the program its peers by their names, such as web.mesh",
        noDiscovery: "add --lan discover, or lan: discover to its file",
    ]
    package static let notServed = "callee doesn't serve this port"
    package static let notRunning = "callee isn't running"
    package static let notReached = "callee isn't reached"
    package static let down = "nothing listens on the callee's port"
}

extension FlowRecord {
    /// Nil for what was allowed, and where no line of a configuration would help.
    package var remedy: Remedy? {
        guard event == .denied || event == .refused || event == .repeated else { return nil }
        func workload(_ end: End) -> WorkloadName? { (try? SPIFFEIdentity(parsing: end.identity))?.workload }
        return Remedy(
            Remedy.Refusal(
                rule: rule, direction: direction, source: workload(source),
                destination: workload(destination),
                address: destination.endpoint?.description ?? attempt?.name ?? "", port: port.port,
                flowProtocol: port.protocol))
    }

    /// For the person who started the workload; nil for what others were refused here.
    package var complaint: String? {
        guard direction == .outbound, event == .denied, let attempt else { return nil }
        return "refused \(attempt.name): \(rule)" + (remedy.map { "; \($0)" } ?? "")
    }
}
