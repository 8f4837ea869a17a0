// Finds published ports that other hosts can't reach. Docker's ports pass through a firewall's forward chain, and mesh's ports
// through its input chain, so a port that worked under Docker may be closed.
//
// Theory of operation
//
// If the check runs as root, it reads this host's firewall rules. In a domain the hosts also probe each other's TCP ports, which
// detects firewalls outside the hosts and works without root. Hosts behind a router can't reach each other at all. So a failed
// probe is reported only if the node's port responds at the same address, or if the probed host's firewall rules explain the
// failure.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

package enum ClosedPortCheck {
    /// A port that listens for other hosts.
    private struct PortToCheck: Hashable {
        let port: ServicePort
        let address: IPAddress?
        let workload: String
    }

    /// Returns a finding for each published port that appears to be closed.
    ///
    /// - Parameter workloads: the workloads to check; nil for all. With a selection, other hosts are queried only if local checks
    ///   aren't conclusive, which keeps `mesh apply` quick.
    package static func findClosedPorts(of workloads: Set<WorkloadName>?, _ paths: MeshPaths)
        -> [CheckFinding]
    {
        let names: Set<String>? = workloads.map { Set($0.map(\.description)) }
        func selectedNonLoopbackPorts(_ ports: [PortToCheck]) -> [PortToCheck] {
            ports.filter { $0.address?.isLoopback != true && names?.contains($0.workload) != false }
        }
        let own: [PortToCheck] = selectedNonLoopbackPorts(localPublishedPorts(paths))
        let view: DomainQuerySession? = try? DomainQuerySession(knowing: HostQueryScope(), paths)
        var others: [String: [PortToCheck]] = [:]
        for host in view?.known ?? [] where host.isAlive && host.hostStatus.host != view?.own {
            others[host.hostStatus.host] = selectedNonLoopbackPorts(
                (host.hostStatus.details.ports ?? []).filter { $0.result == 0 }.map {
                    PortToCheck(
                        port: $0.line.port, address: $0.line.address,
                        workload: $0.line.callee?.description ?? "")
                })
        }
        guard !own.isEmpty || others.values.contains(where: { !$0.isEmpty }) else { return [] }
        let firewall = HostFirewall()
        let nodes: [String: [Endpoint]] = others.isEmpty ? [:] : nodeEndpointsByHost(paths)
        let probes: [String: [PortToCheck: ProbeResult]] = probePorts(others, nodes)
        // Ask a host about its firewall unless the probes found all of its ports open. For a port that can't be probed, such as
        // any UDP port, the firewall rules are the only evidence.
        var asked: [String] = others.filter { host, ports in ports.contains { probes[host]?[$0] != .open } }
            .map(\.key)
        if !own.isEmpty, workloads == nil || !firewall.isReadable, let first = others.keys.min() {
            asked.append(first)
        }
        let answers: [String: JSON] = requestProbesAndFirewallChecks(
            Set(asked), about: own, others, view, paths)
        return findClosedLocalPorts(own, firewall: firewall, answersByHost: answers)
            + others.keys.sorted().flatMap { host in
                others[host, default: []].compactMap { port in
                    let probe: ProbeResult? = probes[host]?[port]
                    guard probe != .open else { return nil }
                    let obstacle = HostFirewall.BlockingFirewall(
                        answers[host]?["obstacles"][port.port.description])
                    return findingIfPortIsClosed(
                        port, on: host, firewallBlock: obstacle,
                        probedBy: probe == .closed ? "this host" : nil)
                }
            }
    }

    /// Answers another host's query. Reports which of the requested ports this host's firewall blocks, and the results of probing
    /// the other host's ports. Only addresses of the querying host are probed.
    package static func answerPortsQuery(_ query: HostToHostQuery, from host: String, _ paths: MeshPaths)
        -> JSON
    {
        func parsePortsInQuery(_ key: String) -> [PortToCheck] {
            query.details[key].list.prefix(portsMaximum).compactMap { item in
                guard let text = item.text, let line = try? PortPublication(parsing: text) else { return nil }
                return PortToCheck(port: line.port, address: line.address, workload: "")
            }
        }
        let firewall = HostFirewall()
        let probes: [PortToCheck: ProbeResult] =
            probePorts([host: parsePortsInQuery("probe")], nodeEndpointsByHost(paths))[host] ?? [:]
        return .object([
            "obstacles": .object(
                Set(parsePortsInQuery("explain").map(\.port)).sorted().compactMap { port in
                    firewall.findFirewall(blocking: port).map {
                        JSON.Member(key: port.description, value: $0.json)
                    }
                }),
            "probes": .object(
                probes.map { JSON.Member(key: publishEntryText(of: $0.key), value: .text($0.value.rawValue)) }
            ),
        ])
    }

    private static let portsMaximum: Int = 1_024

    // MARK: Collecting ports and probe results

    private enum ProbeResult: String {
        case open, closed
        /// The probe failed, and the host doesn't respond at the port of its `mesh-node` process either.
        case unreachable
    }

    private static func localPublishedPorts(_ paths: MeshPaths) -> [PortToCheck] {
        Instance.allInstanceDirectories(in: paths).flatMap { directory -> [PortToCheck] in
            guard FileBytes.isLocked(directory + "/launch"),
                let configuration = Instance(directory: directory, status: .success(.null)).configuration
            else { return [] }
            return configuration.publish.filter { !$0.isForwarded }.map {
                PortToCheck(
                    port: $0.port, address: $0.address,
                    workload: ($0.callee ?? PeerName(configuration.workload)).description)
            }
        }
    }

    private static func nodeEndpointsByHost(_ paths: MeshPaths) -> [String: [Endpoint]] {
        let hosts: [KnownHost] = (try? NodeQueryConnection.hosts(paths)) ?? []
        return Dictionary(hosts.map { ($0.name, $0.endpoints) }) { first, _ in first }
    }

    private static func probePorts(_ ports: [String: [PortToCheck]], _ nodes: [String: [Endpoint]])
        -> [String: [PortToCheck: ProbeResult]]
    {
        // Skip addresses that several hosts share, such as that of Docker's bridge, because this host would answer its own probe there.
        let counts: [IPAddress: Int] = nodes.values.flatMap { Set($0.map(\.address)) }.reduce(into: [:]) {
            $0[$1, default: 0] += 1
        }
        func nodeEndpointsToProbe(_ port: PortToCheck, _ host: String) -> [Endpoint] {
            guard port.port.protocol == .tcp else { return [] }
            return nodes[host, default: []].filter {
                counts[$0.address] == 1 && !$0.address.isLoopback && $0.address == port.address ?? $0.address
            }
        }
        let groups: [[Endpoint]] = ports.flatMap { host, lines in
            lines.map { line in nodeEndpointsToProbe(line, host).map { Endpoint($0.address, line.port.port) }
            }
        }
        let silent: Set<Endpoint> = PortProbe.unresponsiveEndpoints(in: groups)
        var doubtful: [Endpoint] = []
        for (host, lines) in ports {
            for line in lines {
                doubtful += nodeEndpointsToProbe(line, host).filter {
                    silent.contains(Endpoint($0.address, line.port.port))
                }
            }
        }
        let away: Set<Endpoint> = PortProbe.unresponsiveEndpoints(in: Set(doubtful).map { [$0] })
        return Dictionary(
            uniqueKeysWithValues: ports.map { host, lines in
                var probes: [PortToCheck: ProbeResult] = [:]
                for line in lines {
                    guard let first = nodeEndpointsToProbe(line, host).first else { continue }
                    let isOpen: Bool = !silent.contains(Endpoint(first.address, line.port.port))
                    probes[line] =
                        isOpen
                        ? .open
                        : away.isSuperset(of: nodeEndpointsToProbe(line, host)) ? .unreachable : .closed
                }
                return (host, probes)
            })
    }

    /// Asks `hosts` to probe this host's ports and to check their own firewall rules. Returns no answers if this host has no
    /// operator key, and none from hosts of an earlier release.
    private static func requestProbesAndFirewallChecks(
        _ hosts: Set<String>, about own: [PortToCheck], _ others: [String: [PortToCheck]],
        _ view: DomainQuerySession?,
        _ paths: MeshPaths
    ) -> [String: JSON] {
        guard !hosts.isEmpty, view?.domain?.key != nil,
            let calls = try? ConcurrentHostQueryClient(hosts.sorted(), paths)
        else {
            return [:]
        }
        return calls.queryAllHosts { host in
            let details = JSON.object([
                "probe": .list(own.map { .text(publishEntryText(of: $0)) }),
                "explain": .list(others[host, default: []].map { .text(publishEntryText(of: $0)) }),
            ])
            return HostToHostQuery(kind: .ports, details: details)
        }
    }

    private static func publishEntryText(of port: PortToCheck) -> String {
        PortPublication(address: port.address, port: port.port, target: port.port.port).spelling
    }

    // MARK: Findings

    private static func findClosedLocalPorts(
        _ own: [PortToCheck], firewall: HostFirewall, answersByHost answers: [String: JSON]
    )
        -> [CheckFinding]
    {
        own.compactMap { port in
            func firstHostWithProbeResult(of probe: ProbeResult) -> String? {
                answers.filter { $0.value["probes"][publishEntryText(of: port)].text == probe.rawValue }.keys
                    .min()
            }
            guard firstHostWithProbeResult(of: .open) == nil else { return nil }
            let obstacle: HostFirewall.BlockingFirewall? =
                port.address?.isIPv4 == false ? nil : firewall.findFirewall(blocking: port.port)
            return findingIfPortIsClosed(
                port, on: nil, firewallBlock: obstacle, probedBy: firstHostWithProbeResult(of: .closed))
        }
    }

    /// Returns a finding that the port appears to be closed, or nil if nothing suggests that.
    ///
    /// - Parameter witness: the host that tried to connect to the port and failed, if any.
    private static func findingIfPortIsClosed(
        _ port: PortToCheck, on host: String?, firewallBlock obstacle: HostFirewall.BlockingFirewall?,
        probedBy witness: String?
    ) -> CheckFinding? {
        let subject: String = "port \(port.port.port)/\(port.port.protocol)"
        let place: String = "\(port.workload) publishes it on \(host ?? "this host")"
        let there: String = host.map { " on \($0)" } ?? ""
        guard let obstacle else {
            return witness.map {
                .note(
                    subject, "\(place), but \($0) can't connect to it",
                    fix: "open the port in the firewall\(there) and in any firewall between the hosts, for"
                        + " example: sudo ufw allow \(port.port.port)/\(port.port.protocol)")
            }
        }
        let text: String =
            if obstacle.isCertain {
                "but \(obstacle.name) blocks other hosts"
            } else if let witness {
                "but \(witness) can't connect to it, and \(obstacle.name) is active"
            } else {
                "and it may be closed to other hosts: \(obstacle.name) is active, and only root can read its rules"
            }
        return .note(subject, "\(place), \(text)", fix: "to open it\(there): \(obstacle.command)")
    }
}

extension HostFirewall.BlockingFirewall {
    fileprivate var json: JSON {
        .object(["name": .text(name), "command": .text(command), "certain": .bool(isCertain)])
    }

    fileprivate init?(_ json: JSON?) {
        guard let name = json?["name"].text, let command = json?["command"].text else { return nil }
        self.init(name: name, command: command, isCertain: json?["certain"].bool == true)
    }
}
