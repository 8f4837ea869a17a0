// The target of a published port that is forwarded to another workload. Policy checks apply to that callee.
//
// Earlier releases open such ports with a port relay: a workload `mesh/NAMESPACE-NAME` whose program relays the bytes, and whose
// command names the callee of each port. This release runs a port relay's config without that program.

import Identity
import Primitives

package struct PortForwardingTarget: Hashable, Sendable {
    /// The port on which the port relay's program listens, inside its own network.
    package var port: ServicePort
    package var callee: WorkloadName
    /// The callee's port.
    package var target: UInt16

    /// The command that starts a port relay's program. One argument per port follows it.
    package static let command = ["mesh-runner", "door"]

    package init(port: ServicePort, callee: WorkloadName, target: UInt16) {
        self.port = port
        self.callee = callee
        self.target = target
    }

    /// Parses a port relay's argument: `10001=web.shop.mesh:8080`, or `10001/udp=…`.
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
    /// Returns the workload and port that a published port is forwarded to, or nil if the port isn't forwarded to another workload.
    package func targetWorkloadAndPort(ofPublishedPort publication: PortPublication) -> PortForwardingTarget?
    {
        let port = ServicePort(publication.target, publication.port.protocol)
        if let callee = publication.callee {
            return PortForwardingTarget(port: port, callee: callee, target: port.port)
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

    /// For a port relay (the workload that opens published ports in earlier releases), the equivalent config that forwards the
    /// ports without a program. For any other workload, this config unchanged.
    package var withoutRelayProgram: WorkloadConfiguration {
        guard isPortRelay else { return self }
        var direct = self
        direct.command = []
        direct.publish = publish.compactMap { publication in
            guard let way = targetWorkloadAndPort(ofPublishedPort: publication) else { return nil }
            var line = publication
            line.callee = way.callee
            line.target = way.target
            return line
        }
        return direct
    }
}

extension WorkloadName {
    /// Whether this is one of mesh's own system workloads.
    package var isSystemWorkload: Bool { IdentityPattern.meshOwn.matches(self) }

    /// The name of the port relay: the workload that opens this workload's published ports on hosts of earlier releases.
    package var portRelay: WorkloadName {
        let text = "\(namespace)-\(name)"
        if let portRelay = try? WorkloadName(namespace: "mesh", name: text) { return portRelay }
        let hash = SHA256.hash(Array(text.utf8)).prefix(8)
        // The name is always valid, because the hash contributes only letters and digits.
        return try! WorkloadName(namespace: "mesh", name: "door-" + Array(hash).hex)
    }
}
