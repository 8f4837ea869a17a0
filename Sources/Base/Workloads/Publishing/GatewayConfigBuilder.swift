// Builds the configuration of a host's gateway from the deployed workloads. The gateway is the sidecar that opens the host's
// published ports to outside clients.

import Identity
import Primitives

package enum GatewayConfigBuilder {
    /// Returns the configuration of the sidecar that opens the host's published ports, or nil if no port is published.
    ///
    /// - Parameters:
    ///   - specs: the workloads. If two publish the same port, the one that asked for the port earlier gets it.
    ///   - sites: the settings of workloads that may have HTTPS sites. A site keeps a port that it asked for before a spec did.
    ///   - current: the gateway's current configuration. If workloads asked for a port at the same time, the one that already has
    ///     the port gets it, or else the first in `specs`.
    package static func gatewayConfiguration(
        for specs: [WorkloadSpec], sites: [PlacementSettings] = [],
        current: WorkloadConfiguration?
    ) -> WorkloadConfiguration? {
        let held = current?.publish ?? []
        var claims: [(time: UInt64, rank: Int, line: PortPublication)] = []
        for spec in specs {
            for line in spec.gatewayPublications {
                let time: UInt64 = spec.placement.timeFirstClaimed(.published(line.port))
                guard !sites.contains(where: { $0.timeSitesFirstClaimed(port: line.port) ?? .max < time })
                else {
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
        // Sort the ports, so that deploying an unchanged workload again doesn't change the gateway's configuration.
        gateway.publish.sort { ($0.port, $0.spelling) < ($1.port, $1.spelling) }
        for line in gateway.publish {
            guard
                let call = line.callee.map({
                    WorkloadConfiguration.OutboundAccessRule(peer: $0, port: line.target)
                }),
                !gateway.calls.contains(call)
            else { continue }
            gateway.calls.append(call)
        }
        return gateway.publish.isEmpty ? nil : gateway
    }

    /// Returns the spec that a runner uses to keep the gateway running. The gateway's configuration can change without a restart.
    package static func workloadSpec(forGateway gateway: WorkloadConfiguration) -> WorkloadSpec {
        func yamlListText(_ key: String, _ entries: [String]) -> String {
            "\(key):\n" + entries.map { "  - \"\($0)\"\n" }.joined()
        }
        let text =
            "mesh: 1\nnamespace: \(gateway.workload.namespace)\nworkload: \(gateway.workload.name)\n"
            + yamlListText("calls", gateway.calls.map(\.spelling))
            + yamlListText("publish", gateway.publish.map(\.spellingWithOptions))
        var spec = WorkloadSpec(
            workload: gateway.workload, configuration: Array(text.utf8), source: "mesh", directory: "/")
        spec.compiled = gateway.encoded()
        spec.statedLaunchVersion = 1
        return spec
    }
}

extension WorkloadSpec {
    /// The spec's published ports, converted to `publish` entries for the gateway's config. Each entry forwards to this workload.
    package var gatewayPublications: [PortPublication] {
        published.map { publication in
            var line = publication
            line.callee = PeerName(workload)
            return line
        }
    }
}

extension WorkloadConfiguration {
    /// Changes this configuration to accept connections to the target ports of `published`. The connections come from `opener`,
    /// the workload that opens the ports on the host. Uses only config keys that earlier releases know.
    package mutating func allowCallsToPublishedPorts(
        from opener: WorkloadName, publications published: [PortPublication]
    ) {
        let targets = Set(published.map { ServicePort($0.target, $0.port.protocol) }).sorted()
        if serves.isEmpty {
            // If `serves` is empty, TCP ports are detected automatically. UDP ports aren't, so `serves` must list them or contain
            // `any`.
            if targets.contains(where: { $0.protocol == .udp }) {
                serves = accepts.isEmpty ? targets : [.any]
            }
        } else if !serves.contains(.any),
            case let more = targets.filter({ !serves.contains($0) && !isInServedPortRange($0) }),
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
        let rule = InboundAccessRule(from: opener.pattern, ports: Set(former + targets.map(\.port)).sorted())
        if let index {
            accepts[index] = rule
        } else {
            accepts.append(rule)
        }
    }
}
