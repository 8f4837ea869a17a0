import Identity
import Primitives

/// The route by which a connection reaches a workload. It determines whether the client counts as `outside/clients`.
package enum ConnectionEntryPoint: CaseIterable, Sendable {
    /// A call from another workload's program.
    case peer
    /// A port that the workload publishes itself.
    case ownPort
    case gateway
    /// A separate workload that opens the called workload's published ports (a port relay). Used by releases that had no gateway
    /// sidecar to open those ports.
    case portRelay
    case site
    /// A port that another workload publishes, and whose `publish` entry forwards clients to this workload.
    case forwarder
    /// A loopback port through which a program calls other workloads. Used with `mesh-launch --beside`, where the program shares
    /// the sidecar's network and isn't started by mesh.
    case besidePort
    /// A loopback port of `mesh forward`, whose clients count as the local user.
    case forwardedPort

    /// Classifies an outbound connection of a sidecar.
    ///
    /// - Parameter line: the published port at which the client's connection arrived; nil if the workload's program opened the
    ///   connection.
    package init(of configuration: WorkloadConfiguration, to callee: PeerName, by line: PortPublication?) {
        if line.map(configuration.isLocalOnlyPublishedPort) ?? configuration.isBeside {
            self = configuration.isBeside ? .besidePort : .forwardedPort
        } else if let callee = callee.local {
            self.init(from: PeerName(configuration.workload), to: callee, isMarkedOutside: line != nil)
        } else {
            self = .peer
        }
    }

    /// Classifies a connection that arrives at a sidecar. If the caller is one of mesh's own workloads that accept outside
    /// traffic, the connection counts as an outside client even if `isMarkedOutside` is false. Sidecars of earlier releases don't
    /// mark every outside client.
    package init(from peer: PeerName, to callee: WorkloadName, isMarkedOutside: Bool) {
        // Another pool's workload has none of the special roles, whatever its name is.
        guard let caller = peer.local else {
            self = .peer
            return
        }
        switch caller {
        case .outsideClients: self = .ownPort
        case .gateway: self = .gateway
        case .sites: self = .site
        case _ where caller.isSystemWorkload && caller == callee.portRelay: self = .portRelay
        default: self = isMarkedOutside ? .forwarder : .peer
        }
    }

    package var isOutside: Bool {
        switch self {
        case .ownPort, .gateway, .portRelay, .site, .forwarder: true
        case .peer, .besidePort, .forwardedPort: false
        }
    }
}

extension WorkloadConfiguration {
    /// Returns whether the clients of this published port are the workload's own program or user, rather than outside clients.
    package func isLocalOnlyPublishedPort(_ line: PortPublication) -> Bool {
        isBeside || line.isForwarded && line.address?.isLoopback == true
    }

    /// The ports of other workloads to which this workload forwards outside clients. The callee sees this workload as the caller.
    package var forwardedPorts: [(callee: WorkloadName, port: ServicePort)] {
        publish.compactMap { line in
            guard let callee = line.callee?.local,
                ConnectionEntryPoint(of: self, to: PeerName(callee), by: line) == .forwarder
            else {
                return nil
            }
            return (callee, ServicePort(line.target, line.port.protocol))
        }
    }

    /// Whether `accepts` has request rules for outside clients at this port.
    package func restrictsOutsideClients(at port: ServicePort) -> Bool {
        isHTTP(port) && requestRules(for: .outsideClients, at: port) != nil
    }
}
