// Support for gateways. A gateway is a sidecar that is launched without a program, and forwards its published ports to other
// workloads. A host runs one for `mesh apply` while it has ports to publish.

import Identity
import Primitives

extension WorkloadName {
    /// The system workload that opens a host's published ports. Callees trust the client addresses that it reports.
    package static let gateway = try! WorkloadName(namespace: "mesh", name: "gateway")

    /// The pattern that matches only this name.
    package var pattern: IdentityPattern {
        IdentityPattern(namespace: .exactly(namespace), name: .exactly(name))
    }
}

extension WorkloadConfiguration {
    /// Whether the launch consists of only a sidecar, with no program or network namespace of its own.
    package var isGateway: Bool {
        isBeside
            || command.isEmpty && programs.isEmpty && image.name.isEmpty && !publish.isEmpty
                && publish.allSatisfy { $0.callee != nil }
    }

    /// The index of the `accepts` entry that allows connections from gateways (the sidecars that open hosts' published ports), or
    /// nil if there is none.
    var gatewayAcceptIndex: Int? {
        accepts.firstIndex { $0.from == WorkloadName.gateway.pattern && $0.requests.isEmpty }
    }

    /// The ports to which published ports may be forwarded, in addition to the automatically detected listening ports. A program
    /// that listens only on 127.0.0.1 thus stays reachable through the host's gateway sidecar, as it would be without one.
    package var gatewayPorts: [ServicePort] {
        guard servesDetectedPorts, let index = gatewayAcceptIndex else { return [] }
        return accepts[index].ports.map { ServicePort($0, .tcp) }
    }

    func publishTargetErrors() -> [ValidationIssue] {
        publish.enumerated().compactMap { index, line in
            guard let callee = line.callee else { return nil }
            let error: ConfigurationError
            if callee == workload {
                error = ConfigurationError(
                    "publish forwards to \(callee), which is this workload",
                    fix: "write \(line.port.port):\(line.target)")
            } else if callee.isForeign, !isLocalOnlyPublishedPort(line) {
                error = ConfigurationError(
                    "publish forwards outside clients to \(callee), which is in another pool",
                    fix: "publish the port in that pool, or use mesh forward")
            } else if !calls.contains(where: {
                $0.target == callee && ($0.port ?? line.target) == line.target
            }) {
                error = ConfigurationError(
                    "publish forwards to \(callee):\(line.target), which calls doesn't list",
                    fix: "add it to calls, or pass --call \(callee):\(line.target)")
            } else {
                return nil
            }
            return ValidationIssue(key: "publish", index: index, error: error)
        }
    }
}

extension WorkloadName {
    /// The system workload whose state store all hosts of a domain share.
    package static let domainStore = try! WorkloadName(namespace: "mesh", name: "hosts")
}
