// A workload that forwards the connections of a Kubernetes Service to the program's own ports. The relay is used if another
// Service maps the same port to a different target.

import Identity
import Workloads

struct KubernetesServiceRelay {
    let service: ManifestObject
    let name: WorkloadName
    let callee: WorkloadName
    /// The callee's ports. The relay listens on the same port numbers.
    let ports: [UInt16]

    /// Returns the relay's workload.
    ///
    /// - Parameter program: the relay's command, to which one argument per port is appended.
    func makeRelayWorkload(relayCommand program: [String]) -> ComposeWorkload {
        var workload = ComposeWorkload(
            .init(key: service.title, line: service.line, value: service.value), name)
        workload.configuration.command =
            program + ports.map { "\(callee.name).\(callee.namespace).mesh:\($0)" }
        workload.configuration.restart = .always
        return workload
    }

    /// Adds the access rules for this relay. If `configuration` belongs to the relay, the relay may then call only `callee`. If
    /// `configuration` belongs to `callee`, the callee then accepts the relay on each relayed port that it serves.
    func applyRelayAccessRules(to configuration: inout WorkloadConfiguration) {
        if configuration.workload == name {
            configuration.calls = ports.map { .init(target: callee, port: $0) }
            configuration.egress = []
            configuration.names = []
        }
        guard configuration.workload == callee,
            !configuration.accepts.contains(where: { $0.from.matches(name) && $0.ports.isEmpty })
        else { return }
        let open = ports.filter {
            configuration.serves.contains(.any) || configuration.serves.contains(ServicePort($0, .tcp))
        }
        guard !open.isEmpty else { return }
        let pattern = IdentityPattern(namespace: .exactly(name.namespace), name: .exactly(name.name))
        configuration.accepts.removeAll { $0.from == pattern }
        configuration.accepts.append(.init(from: pattern, ports: open))
    }
}
