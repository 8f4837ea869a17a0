// The beliefs of a MeetingWorld's hosts, compared with the truth.

import Identity
import NodeLogic
import Primitives
import SidecarProtocol

extension MeetingWorld {
    /// Listeners that don't know exactly what runs, in their own domain or in a linked pool.
    package var misbeliefs: [String] {
        leaks + domains.indices.flatMap { localMisbeliefs(in: $0) + foreignMisbeliefs(in: $0) }
    }

    package func localMisbeliefs(in domain: Int) -> [String] {
        var problems: [String] = []
        let live: [MeetingNode] = liveHosts(of: domain).map { nodes[$0] }
        let running = Dictionary(grouping: live.flatMap(\.workloads), by: \.name)
        for node in live {
            for name in node.listensTo.sorted() {
                let topic = domains[domain].topic(name)
                let known = Set(node.told.filter { $0.value.topic == topic && now < $0.value.until }.keys)
                let there = Set(running[name, default: []].map(\.instance))
                if known != there {
                    problems.append("\(node.name) knows \(known.count) of \(there.count) of \(name)")
                }
            }
        }
        return problems
    }

    /// Hosts that don't know exactly the offered live instances of the foreign services that they call. A hostile pool may hide its
    /// instances or show ended ones, but no more than that.
    private func foreignMisbeliefs(in domain: Int) -> [String] {
        var problems: [String] = []
        for (link, other) in domains[domain].linkedDomains.sorted(by: { $0.key < $1.key }) {
            let offered: [MeetingNode.Workload] = liveHosts(of: other).filter {
                !domains[other].revokedKeyIDs.contains(nodes[$0].issuerKeyID)
            }.flatMap { nodes[$0].workloads }.filter(\.isOffered)
            for index in liveHosts(of: domain) where !domains[domain].isHostile {
                let wanted: Set<WorkloadName> = nodes[index].calls[link] ?? []
                let known: [WorkloadName: Set<InstanceID>] = nodes[index].table.foreignInstances(
                    over: link, at: now)
                for name in wanted.union(known.keys).sorted() {
                    let held: Set<InstanceID> = known[name] ?? []
                    let there = Set(
                        offered.filter { $0.name == name && wanted.contains(name) }.map(\.instance))
                    let isRight: Bool =
                        domains[other].isHostile
                        ? wanted.contains(name)
                            && held.allSatisfy { domains[other].offeredInstances[$0] == name }
                        : held == there && there.isSubset(of: nodes[index].toldOfForeign)
                    if !isRight {
                        problems.append(
                            "\(fullName(of: index)) knows \(held.count) of \(there.count) of \(domains[other].name)/\(name)"
                        )
                    }
                }
            }
        }
        return problems
    }

    /// The live hosts of linked pools that lack the latest policy or managers of the pool `domain`.
    package func hostsBehind(_ domain: Int) -> [String] {
        let roots = Set(domains[domain].bundle.roster.managers.map(\.subject))
        return domains[domain].linkedDomains.sorted { $0.key < $1.key }.flatMap { link, other in
            liveHosts(of: other).filter { index in
                guard !domains[other].isHostile,
                    !domains[other].revokedKeyIDs.contains(nodes[index].issuerKeyID)
                else { return false }
                guard let trust = nodes[index].table.record(of: link)?.trust else { return true }
                return trust.policies.map(\.head) != domains[domain].policies.suffix(1).map(\.head)
                    || trust.obstacle != nil
                    || Set(trust.log.bundle.roster.managers.map(\.subject)) != roots
            }.map(fullName)
        }
    }

    /// Lets time pass until `hostsBehind` is empty for all of `pools`. Returns how long that took, or nil after `timeout`.
    package mutating func runUntilTrustArrives(from pools: [Int], within timeout: MonotonicTime.Duration)
        -> MonotonicTime.Duration?
    {
        let begin: MonotonicTime = now
        var open: [Int] = pools
        while true {
            open.removeAll { hostsBehind($0).isEmpty }
            if open.isEmpty { return now - begin }
            guard now - begin < timeout else { return nil }
            run(for: max(.milliseconds(10), (now - begin) / 50))
        }
    }

    func fullName(of index: Int) -> String { "\(nodes[index].name) of \(domains[nodes[index].domain].name)" }

    /// Announcements that a node holds though nobody there listens to them.
    package var surplus: [String] {
        nodes.filter(\.isAlive).compactMap { node in
            let there = liveHosts(of: node.domain).flatMap { nodes[$0].workloads }
            let wanted = there.count { workload in
                node.listensTo.contains(workload.name)
                    || node.workloads.contains { $0.instance == workload.instance }
            }
            let held = Int(node.table.status.announcements)
            return held == wanted ? nil : "\(node.name) holds \(held) announcements, and needs \(wanted)"
        }
    }

    /// Counts the keepalives until now.
    package mutating func showLife() {
        for index in nodes.indices {
            for link in nodes[index].links.keys { nodes[index].showLife(on: link, until: now) }
            for place in nodes[index].foreignLinks.values {
                for end in connections[place].ends where end.node == index {
                    nodes[index].showLife(on: end.link, until: now)
                }
            }
        }
    }

    package func hostNames(at index: Int) -> [String] {
        nodes[index].table.knownHostsWithPresence(at: time).map(\.name)
    }

    package func guestNames(at index: Int) -> Set<String> { Set(nodes[index].table.knownGuests.map(\.name)) }

    /// Frees a node's table, for a caller that measures its memory. The world can't run afterwards.
    package mutating func freeTable(of index: Int) { nodes[index].table = TopicTable(ownUserID: 0) }

    /// The hosts that this host believes to be gone.
    package func absent(from index: Int) -> [String] {
        nodes[index].table.knownHostsWithPresence(at: time).filter { !$0.isHere }.map(\.name)
    }
}
