// The config of a host's gateway, from the specs of all standing orders.

import Identity
import Primitives

package enum GatewayPlan {
    /// Nil where nothing is published.
    ///
    /// - Parameters:
    ///   - specs: of two that want one port the older claim gets it, and else the first.
    ///   - sites: the settings of workloads that may have sites. An older site keeps its port.
    ///   - current: the config in force. A workload that has a port there keeps it against an equally old claim.
    package static func configuration(
        for specs: [WorkloadSpec], beside sites: [PlacementSettings] = [],
        after current: WorkloadConfiguration?
    ) -> WorkloadConfiguration? {
        let held = current?.publish ?? []
        var claims: [(time: UInt64, rank: Int, line: Publication)] = []
        for spec in specs {
            for line in spec.gatewayLines {
                let time: UInt64 = spec.placement.time(of: .published(line.port))
                guard !sites.contains(where: { $0.siteTime(at: line.port) ?? .max < time }) else { continue }
                let isHeld: Bool = held.contains { $0.callee == line.callee && $0.hasSocket(of: line) }
                claims.append((time, isHeld ? 0 : 1, line))
            }
        }
        var gateway = WorkloadConfiguration(workload: .gateway)
        for line in claims.sorted(by: { ($0.time, $0.rank) < ($1.time, $1.rank) }).map(\.line)
        where gateway.publish.count < Limits.configurationListMaximum
            && !gateway.publish.contains(where: line.collides)
        {
            gateway.publish.append(line)
        }
        // Sorted, so that a repeated order changes nothing.
        gateway.publish.sort { ($0.port, $0.spelling) < ($1.port, $1.spelling) }
        for line in gateway.publish {
            guard let call = line.callee.map({ WorkloadConfiguration.Call(target: $0, port: line.target) }),
                !gateway.calls.contains(call)
            else { continue }
            gateway.calls.append(call)
        }
        return gateway.publish.isEmpty ? nil : gateway
    }

    /// The spec by which a runner keeps that config running. No change of it needs a new start.
    package static func spec(of gateway: WorkloadConfiguration) -> WorkloadSpec {
        func list(_ key: String, _ entries: [String]) -> String {
            "\(key):\n" + entries.map { "  - \"\($0)\"\n" }.joined()
        }
        let text =
            "mesh: 1\nnamespace: \(gateway.workload.namespace)\nworkload: \(gateway.workload.name)\n"
            + list("calls", gateway.calls.map(\.spelling)) + list("publish", gateway.publish.map(\.text))
        var spec = WorkloadSpec(
            workload: gateway.workload, configuration: Array(text.utf8), source: "mesh", directory: "/")
        spec.compiled = gateway.encoded()
        spec.statedLaunchVersion = 1
        return spec
    }
}

extension WorkloadSpec {
    /// The spec's published ports, as lines of a gateway.
    package var gatewayLines: [Publication] {
        published.map { publication in
            var line = publication
            line.callee = workload
            return line
        }
    }
}

extension WorkloadConfiguration {
    /// Lets a workload that opens its published ports call it at their targets. All other callers reach what they reached
    /// before. It uses only keys that earlier releases know.
    package mutating func accept(_ opener: WorkloadName, for published: [Publication]) {
        let targets = Set(published.map { ServicePort($0.target, $0.port.protocol) }).sorted()
        if serves.isEmpty {
            // TCP ports are found by themselves, and UDP ports only by `any`.
            if targets.contains(where: { $0.protocol == .udp }) {
                serves = accepts.isEmpty ? targets : [.any]
            }
        } else if !serves.contains(.any),
            case let more = targets.filter({ !serves.contains($0) && !isInRange($0) }),
            !more.isEmpty
        {
            for index in accepts.indices where accepts[index].ports.isEmpty && accepts[index].requests.isEmpty
            {
                accepts[index].ports = servedNumbers.sorted()
            }
            serves += more
        }
        let index: Int? = accepts.firstIndex { $0.from == opener.pattern && $0.requests.isEmpty }
        let former: [UInt16] = index.map { accepts[$0].ports } ?? []
        let rule = Accept(from: opener.pattern, ports: Set(former + targets.map(\.port)).sorted())
        if let index {
            accepts[index] = rule
        } else {
            accepts.append(rule)
        }
    }
}
