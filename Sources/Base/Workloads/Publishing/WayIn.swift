import Identity
import Primitives

/// The way on which a connection reaches a workload. It decides whether the client counts as `outside/clients`.
package enum WayIn: CaseIterable, Sendable {
    /// Another workload's program calls.
    case peer
    /// A port that the workload publishes itself.
    case ownPort
    case gateway
    /// The workload that published the callee's ports before there were gateways.
    case portRelay
    case site
    /// A line of another workload's `publish` that names the callee.
    case forwarder
    /// The loopback ports by which a program calls with `--beside`.
    case besidePort
    /// A loopback port of `mesh forward`, whose clients count as the user.
    case forwardedPort

    /// The way of a connection that a sidecar opens.
    ///
    /// - Parameter line: the published port at which the connection has arrived; nil if the program has made it.
    package init(of configuration: WorkloadConfiguration, to callee: WorkloadName, by line: Publication?) {
        if line.map(configuration.hasOwnClients) ?? configuration.isBeside {
            self = configuration.isBeside ? .besidePort : .forwardedPort
        } else {
            self.init(from: configuration.workload, to: callee, isMarkedOutside: line != nil)
        }
    }

    /// The way of a connection that a sidecar receives. Sidecars of earlier releases don't mark every outside client, but
    /// mesh's own entrances have no other clients.
    package init(from caller: WorkloadName, to callee: WorkloadName, isMarkedOutside: Bool) {
        switch caller {
        case .outsideClients: self = .ownPort
        case .gateway: self = .gateway
        case .sites: self = .site
        case _ where caller.isOfMesh && caller == callee.portRelay: self = .portRelay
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
    /// Whether the clients of this published port are the workload's own program or user.
    package func hasOwnClients(at line: Publication) -> Bool {
        isBeside || line.isForwarded && line.address?.isLoopback == true
    }

    /// The callees' ports to which this workload forwards outside clients under its own name.
    package var forwardedPorts: [(callee: WorkloadName, port: ServicePort)] {
        publish.compactMap { line in
            guard let callee = line.callee, WayIn(of: self, to: callee, by: line) == .forwarder else {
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
