// Finds published ports that other hosts can't reach. Docker's ports pass through a firewall's forward chain and mesh's through
// its input chain, so a port that worked under Docker may be closed.
//
// Theory of operation
//
//   As root, this host's rules are read. In a domain the hosts also probe each other's TCP ports, which detects firewalls outside
//   the hosts and works without root. A failed probe is reported only if the same address responds at its node's port, or if that
//   host's rules explain it, because hosts behind a router can't reach each other at all.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

package enum ClosedPorts {
    /// A port that listens for other hosts.
    private struct Published: Hashable {
        let port: ServicePort
        let address: IPAddress?
        let workload: String
    }

    /// Returns a finding for each published port that appears to be closed.
    ///
    /// - Parameter workloads: the workloads to check; nil for all. With a selection, other hosts are queried only if local checks
    ///   aren't conclusive, which keeps `mesh apply` quick.
    package static func findings(of workloads: Set<WorkloadName>?, _ paths: MeshPaths) -> [Finding] {
        let names: Set<String>? = workloads.map { Set($0.map(\.description)) }
        func chosen(_ ports: [Published]) -> [Published] {
            ports.filter { $0.address?.isLoopback != true && names?.contains($0.workload) != false }
        }
        let own: [Published] = chosen(ownPorts(paths))
        let view: DomainView? = try? DomainView(knowing: HostSelection(), paths)
        var others: [String: [Published]] = [:]
        for host in view?.known ?? [] where host.isAlive && host.hostStatus.host != view?.own {
            others[host.hostStatus.host] = chosen(
                (host.hostStatus.details.ports ?? []).filter { $0.result == 0 }.map {
                    Published(
                        port: $0.line.port, address: $0.line.address,
                        workload: $0.line.callee?.description ?? "")
                })
        }
        guard !own.isEmpty || others.values.contains(where: { !$0.isEmpty }) else { return [] }
        let firewall = HostFirewall()
        let nodes: [String: [Endpoint]] = others.isEmpty ? [:] : nodeEndpoints(paths)
        let probes: [String: [Published: Probe]] = probe(others, nodes)
        // Query the hosts whose ports weren't found open, because a port without a probe, such as any UDP port, can be judged
        // only by its host's rules.
        var asked: [String] = others.filter { host, ports in ports.contains { probes[host]?[$0] != .open } }
            .map(\.key)
        if !own.isEmpty, workloads == nil || !firewall.isReadable, let first = others.keys.min() {
            asked.append(first)
        }
        let answers: [String: JSON] = queryHosts(Set(asked), about: own, others, view, paths)
        return ownFindings(own, firewall, answers)
            + others.keys.sorted().flatMap { host in
                others[host, default: []].compactMap { port in
                    let probe: Probe? = probes[host]?[port]
                    guard probe != .open else { return nil }
                    let obstacle = HostFirewall.PortBlock(answers[host]?["obstacles"][port.port.description])
                    return finding(port, on: host, obstacle, seenFrom: probe == .closed ? "this host" : nil)
                }
            }
    }

    /// Answers another host's query with this host's firewall findings and probe results. Only the querying host's own addresses
    /// are probed.
    package static func answer(_ query: HostQuery, from host: String, _ paths: MeshPaths) -> JSON {
        func ports(_ key: String) -> [Published] {
            query.details[key].list.prefix(portsMaximum).compactMap { item in
                guard let text = item.text, let line = try? PortPublication(parsing: text) else { return nil }
                return Published(port: line.port, address: line.address, workload: "")
            }
        }
        let firewall = HostFirewall()
        let probes: [Published: Probe] = probe([host: ports("probe")], nodeEndpoints(paths))[host] ?? [:]
        return .object([
            "obstacles": .object(
                Set(ports("explain").map(\.port)).sorted().compactMap { port in
                    firewall.obstacle(to: port).map { JSON.Member(key: port.description, value: $0.json) }
                }),
            "probes": .object(
                probes.map { JSON.Member(key: spelling(of: $0.key), value: .text($0.value.rawValue)) }),
        ])
    }

    private static let portsMaximum: Int = 1_024

    // MARK: Collecting ports and probe results

    private enum Probe: String {
        case open, closed
        /// The host doesn't respond at its node's port either.
        case unreachable
    }

    private static func ownPorts(_ paths: MeshPaths) -> [Published] {
        Instance.directories(in: paths).flatMap { directory -> [Published] in
            guard FileBytes.isLocked(directory + "/launch"),
                let configuration = Instance(directory: directory, status: .success(.null)).configuration
            else { return [] }
            return configuration.publish.filter { !$0.isForwarded }.map {
                Published(
                    port: $0.port, address: $0.address,
                    workload: ($0.callee ?? configuration.workload).description)
            }
        }
    }

    private static func nodeEndpoints(_ paths: MeshPaths) -> [String: [Endpoint]] {
        let hosts: [KnownHost] = (try? NodeQuery.hosts(paths)) ?? []
        return Dictionary(hosts.map { ($0.name, $0.endpoints) }) { first, _ in first }
    }

    private static func probe(_ ports: [String: [Published]], _ nodes: [String: [Endpoint]])
        -> [String: [Published: Probe]]
    {
        // Skip addresses that several hosts share, such as that of Docker's bridge, because this host would answer its own probe there.
        let counts: [IPAddress: Int] = nodes.values.flatMap { Set($0.map(\.address)) }.reduce(into: [:]) {
            $0[$1, default: 0] += 1
        }
        func places(_ port: Published, _ host: String) -> [Endpoint] {
            guard port.port.protocol == .tcp else { return [] }
            return nodes[host, default: []].filter {
                counts[$0.address] == 1 && !$0.address.isLoopback && $0.address == port.address ?? $0.address
            }
        }
        let groups: [[Endpoint]] = ports.flatMap { host, lines in
            lines.map { line in places(line, host).map { Endpoint($0.address, line.port.port) } }
        }
        let silent: Set<Endpoint> = PortProbe.unresponsiveEndpoints(among: groups)
        var doubtful: [Endpoint] = []
        for (host, lines) in ports {
            for line in lines {
                doubtful += places(line, host).filter {
                    silent.contains(Endpoint($0.address, line.port.port))
                }
            }
        }
        let away: Set<Endpoint> = PortProbe.unresponsiveEndpoints(among: Set(doubtful).map { [$0] })
        return Dictionary(
            uniqueKeysWithValues: ports.map { host, lines in
                var probes: [Published: Probe] = [:]
                for line in lines {
                    guard let first = places(line, host).first else { continue }
                    let isOpen: Bool = !silent.contains(Endpoint(first.address, line.port.port))
                    probes[line] =
                        isOpen ? .open : away.isSuperset(of: places(line, host)) ? .unreachable : .closed
                }
                return (host, probes)
            })
    }

    /// Asks `hosts` to probe this host's ports and to check their own firewall rules. Returns no answers if this host has no
    /// operator key, and none from hosts of an earlier release.
    private static func queryHosts(
        _ hosts: Set<String>, about own: [Published], _ others: [String: [Published]], _ view: DomainView?,
        _ paths: MeshPaths
    ) -> [String: JSON] {
        guard !hosts.isEmpty, view?.domain?.key != nil,
            let calls = try? ConcurrentHostQueries(hosts.sorted(), paths)
        else {
            return [:]
        }
        return calls.queryAllHosts { host in
            let details = JSON.object([
                "probe": .list(own.map { .text(spelling(of: $0)) }),
                "explain": .list(others[host, default: []].map { .text(spelling(of: $0)) }),
            ])
            return HostQuery(kind: .ports, details: details)
        }
    }

    private static func spelling(of port: Published) -> String {
        PortPublication(address: port.address, port: port.port, target: port.port.port).spelling
    }

    // MARK: Findings

    private static func ownFindings(_ own: [Published], _ firewall: HostFirewall, _ answers: [String: JSON])
        -> [Finding]
    {
        own.compactMap { port in
            func witness(of probe: Probe) -> String? {
                answers.filter { $0.value["probes"][spelling(of: port)].text == probe.rawValue }.keys.min()
            }
            guard witness(of: .open) == nil else { return nil }
            let obstacle: HostFirewall.PortBlock? =
                port.address?.isIPv4 == false ? nil : firewall.obstacle(to: port.port)
            return finding(port, on: nil, obstacle, seenFrom: witness(of: .closed))
        }
    }

    /// Returns the finding for a port, or nil if nothing suggests that it is closed.
    ///
    /// - Parameter witness: the host whose probe failed.
    private static func finding(
        _ port: Published, on host: String?, _ obstacle: HostFirewall.PortBlock?, seenFrom witness: String?
    ) -> Finding? {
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

extension HostFirewall.PortBlock {
    fileprivate var json: JSON {
        .object(["name": .text(name), "command": .text(command), "certain": .bool(isCertain)])
    }

    fileprivate init?(_ json: JSON?) {
        guard let name = json?["name"].text, let command = json?["command"].text else { return nil }
        self.init(name: name, command: command, isCertain: json?["certain"].bool == true)
    }
}
