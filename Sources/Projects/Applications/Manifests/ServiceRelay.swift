// The workload of a Service whose port another Service leads elsewhere: it passes connections on to the program's own ports.

import Identity
import Workloads

struct ServiceRelay {
    let service: ManifestObject
    let name: WorkloadName
    let callee: WorkloadName
    /// The callee's ports, on which the relay listens, too.
    let ports: [UInt16]

    /// - Parameter program: the words that start the relay, before one for each port.
    func workload(_ program: [String]) -> ComposeWorkload {
        var workload = ComposeWorkload(
            .init(key: service.title, line: service.line, value: service.value), name)
        workload.configuration.command =
            program + ports.map { "\(callee.name).\(callee.namespace).mesh:\($0)" }
        workload.configuration.restart = .always
        return workload
    }

    /// The relay calls its callee alone, on those of the ports that policies open there to anybody.
    func connect(_ configuration: inout WorkloadConfiguration) {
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
