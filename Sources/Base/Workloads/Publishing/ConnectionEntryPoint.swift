import Identity
import Primitives

/// The route by which a connection reaches a workload. It determines whether the client counts as `outside/clients`.
package enum ConnectionEntryPoint: CaseIterable, Sendable {
    /// A call from another workload's program.
    case peer
    /// A port that the workload publishes itself.
    case ownPort
    case gateway
    /// A port relay: the workload that published the callee's ports before gateways existed.
    case portRelay
    case site
    /// An entry in another workload's `publish` that forwards to the callee.
    case forwarder
    /// A loopback port through which a program makes calls in `--beside` mode.
    case besidePort
    /// A loopback port of `mesh forward`, whose clients count as the local user.
    case forwardedPort

    /// Classifies an outbound connection of a sidecar.
    ///
    /// - Parameter line: the published port at which the client's connection arrived; nil if the workload's program opened the
    ///   connection.
    package init(of configuration: WorkloadConfiguration, to callee: WorkloadName, by line: PortPublication?)
    {
        if line.map(configuration.isLocalOnlyPublishedPort) ?? configuration.isBeside {
            self = configuration.isBeside ? .besidePort : .forwardedPort
        } else {
            self.init(from: configuration.workload, to: callee, isMarkedOutside: line != nil)
        }
    }

    /// Classifies an inbound connection of a sidecar. A call from one of mesh's own ingress workloads counts as an outside client
    /// regardless of `isMarkedOutside`, because sidecars of earlier releases don't mark every outside client.
    package init(from caller: WorkloadName, to callee: WorkloadName, isMarkedOutside: Bool) {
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
            guard let callee = line.callee, ConnectionEntryPoint(of: self, to: callee, by: line) == .forwarder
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
