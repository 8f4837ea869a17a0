// Builds the configuration of a host's gateway from the specs of all current deployment orders.

import Identity
import Primitives

package enum GatewayConfigBuilder {
    /// Returns the gateway's configuration, or nil if no port is published.
    ///
    /// - Parameters:
    ///   - specs: the workloads' specs. If two claim one port, the older claim wins, and otherwise the first spec.
    ///   - sites: the settings of workloads that may have sites. A site with an older claim keeps its port.
    ///   - current: the gateway's current configuration. A workload that has a port in it wins against an equally old claim.
    package static func gatewayConfiguration(
        for specs: [WorkloadSpec], sites: [PlacementSettings] = [],
        current: WorkloadConfiguration?
    ) -> WorkloadConfiguration? {
        let held = current?.publish ?? []
        var claims: [(time: UInt64, rank: Int, line: PortPublication)] = []
        for spec in specs {
            for line in spec.gatewayPublications {
                let time: UInt64 = spec.placement.firstClaimTime(of: .published(line.port))
                guard !sites.contains(where: { $0.siteClaimTime(at: line.port) ?? .max < time }) else {
                    continue
                }
                let isHeld: Bool = held.contains { $0.callee == line.callee && $0.sharesSocket(with: line) }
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
        // Sort the ports, so that repeating a deployment order doesn't change the configuration.
        gateway.publish.sort { ($0.port, $0.spelling) < ($1.port, $1.spelling) }
        for line in gateway.publish {
            guard
                let call = line.callee.map({ WorkloadConfiguration.CallRule(target: $0, port: line.target) }),
                !gateway.calls.contains(call)
            else { continue }
            gateway.calls.append(call)
        }
        return gateway.publish.isEmpty ? nil : gateway
    }

    /// Returns the spec with which a runner keeps the gateway running. No change to its configuration requires a restart.
    package static func workloadSpec(forGateway gateway: WorkloadConfiguration) -> WorkloadSpec {
        func yamlList(_ key: String, _ entries: [String]) -> String {
            "\(key):\n" + entries.map { "  - \"\($0)\"\n" }.joined()
        }
        let text =
            "mesh: 1\nnamespace: \(gateway.workload.namespace)\nworkload: \(gateway.workload.name)\n"
            + yamlList("calls", gateway.calls.map(\.spelling))
            + yamlList("publish", gateway.publish.map(\.spellingWithOptions))
        var spec = WorkloadSpec(
            workload: gateway.workload, configuration: Array(text.utf8), source: "mesh", directory: "/")
        spec.compiled = gateway.encoded()
        spec.statedLaunchVersion = 1
        return spec
    }
}

extension WorkloadSpec {
    /// The spec's published ports, as `publish` entries of a gateway that forwards to this workload.
    package var gatewayPublications: [PortPublication] {
        published.map { publication in
            var line = publication
            line.callee = workload
            return line
        }
    }
}

extension WorkloadConfiguration {
    /// Allows `opener`, the workload that opens this workload's published ports, to call their target ports. Uses only config
    /// keys that earlier releases know.
    package mutating func allowCalls(from opener: WorkloadName, for published: [PortPublication]) {
        let targets = Set(published.map { ServicePort($0.target, $0.port.protocol) }).sorted()
        if serves.isEmpty {
            // With an empty `serves`, TCP ports are detected automatically, but UDP ports must be listed or covered by `any`.
            if targets.contains(where: { $0.protocol == .udp }) {
                serves = accepts.isEmpty ? targets : [.any]
            }
        } else if !serves.contains(.any),
            case let more = targets.filter({ !serves.contains($0) && !isInServedRange($0) }),
            !more.isEmpty
        {
            for index in accepts.indices where accepts[index].ports.isEmpty && accepts[index].requests.isEmpty
            {
                accepts[index].ports = servedPortNumbers.sorted()
            }
            serves += more
        }
        let index: Int? = accepts.firstIndex { $0.from == opener.pattern && $0.requests.isEmpty }
        let former: [UInt16] = index.map { accepts[$0].ports } ?? []
        let rule = AcceptRule(from: opener.pattern, ports: Set(former + targets.map(\.port)).sorted())
        if let index {
            accepts[index] = rule
        } else {
            accepts.append(rule)
        }
    }
}
