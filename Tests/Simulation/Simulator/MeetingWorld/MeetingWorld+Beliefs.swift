// The beliefs of a MeetingWorld's hosts, compared with the truth.

import Identity
import NodeLogic
import Primitives
import SidecarProtocol

extension MeetingWorld {
    /// Listeners that don't know exactly what runs.
    package var misbeliefs: [String] {
        var problems: [String] = []
        let running = Dictionary(grouping: nodes.filter(\.isAlive).flatMap(\.workloads), by: \.name)
        for node in nodes where node.isAlive {
            for name in node.listensTo.sorted() {
                let topic = domain.topic(name)
                let known = Set(node.told.filter { $0.value.topic == topic && now < $0.value.until }.keys)
                let there = Set(running[name, default: []].map(\.instance))
                if known != there {
                    problems.append("\(node.name) knows \(known.count) of \(there.count) of \(name)")
                }
            }
        }
        return problems
    }

    /// Announcements that a node holds though nobody there listens to them.
    package var surplus: [String] {
        nodes.filter(\.isAlive).compactMap { node in
            let there = nodes.filter(\.isAlive).flatMap(\.workloads)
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
