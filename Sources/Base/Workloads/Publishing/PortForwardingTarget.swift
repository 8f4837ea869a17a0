// The workload and port to which a published host port is forwarded. Policy checks apply to that target workload.
//
// Earlier releases open such ports with a port relay: a separate workload `mesh/NAMESPACE-NAME`, whose program forwards the
// bytes. The relay's command line names the target of each port. This release runs a relay's config without starting that
// program.

import Identity
import Primitives

package struct PortForwardingTarget: Hashable, Sendable {
    /// The port on which the forwarding program of earlier releases (the port relay) listens, inside the relay's own network.
    package var port: ServicePort
    package var callee: WorkloadName
    /// The callee's port.
    package var target: UInt16

    /// The command that starts a port relay, the program that forwards published ports in earlier releases. The command is
    /// followed by one argument per port.
    package static let command = ["mesh-runner", "door"]

    package init(port: ServicePort, callee: WorkloadName, target: UInt16) {
        self.port = port
        self.callee = callee
        self.target = target
    }

    /// Parses one argument of the program that forwards published ports in earlier releases: `10001=web.shop.mesh:8080`, or
    /// `10001/udp=…`.
    package init?(_ word: String) {
        let parts = word.split(whereSeparator: { $0 == "=" || $0 == ":" }).map(String.init)
        guard parts.count == 3, let port = try? ServicePort(parsing: parts[0]), let target = UInt16(parts[2]),
            target > 0, case .workload(let callee) = MeshDNSNames.parse(parts[1], namespace: "")
        else { return nil }
        self.init(port: port, callee: callee, target: target)
    }

    package var commandArgument: String {
        "\(port.port)\(port.protocol == .udp ? "/udp" : "")=\(dnsName):\(target)"
    }

    /// The callee's DNS name.
    package var dnsName: String { "\(callee.name).\(callee.namespace).mesh" }
}

extension WorkloadConfiguration {
    /// Returns the workload and port that a published port is forwarded to, or nil if the port isn't forwarded to another workload
    /// of this domain.
    package func targetWorkloadAndPort(ofPublishedPort publication: PortPublication) -> PortForwardingTarget?
    {
        let port = ServicePort(publication.target, publication.port.protocol)
        if let callee = publication.callee {
            return callee.local.map { PortForwardingTarget(port: port, callee: $0, target: port.port) }
        }
        guard isPortRelay else { return nil }
        return command.dropFirst(PortForwardingTarget.command.count).lazy.compactMap {
            PortForwardingTarget($0)
        }.first {
            $0.port == port
        }
    }

    package var isPortRelay: Bool {
        workload.isSystemWorkload && command.starts(with: PortForwardingTarget.command)
    }

    /// This config without its forwarding program, if it belongs to a port relay: the workload that opens published ports in
    /// earlier releases. The result forwards the ports directly. Any other workload's config is returned unchanged.
    package var withoutRelayProgram: WorkloadConfiguration {
        guard isPortRelay else { return self }
        var direct = self
        direct.command = []
        direct.publish = publish.compactMap { publication in
            guard let way = targetWorkloadAndPort(ofPublishedPort: publication) else { return nil }
            var line = publication
            line.callee = PeerName(way.callee)
            line.target = way.target
            return line
        }
        return direct
    }
}

extension WorkloadName {
    /// Whether this is one of mesh's own system workloads.
    package var isSystemWorkload: Bool { IdentityPattern.meshOwn.matches(self) }

    /// The name of this workload's port relay. On hosts of earlier releases, the relay is a separate workload that opens the
    /// published ports.
    package var portRelay: WorkloadName {
        let text = "\(namespace)-\(name)"
        if let portRelay = try? WorkloadName(namespace: "mesh", name: text) { return portRelay }
        let hash = SHA256.hash(Array(text.utf8)).prefix(8)
        // The name is always valid, because the hash contributes only letters and digits.
        return try! WorkloadName(namespace: "mesh", name: "door-" + Array(hash).hex)
    }
}
