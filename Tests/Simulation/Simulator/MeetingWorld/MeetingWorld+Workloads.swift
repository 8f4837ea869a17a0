// The sidecars on the hosts and guests of a MeetingWorld.

import Identity
import NodeLogic
import Primitives
import SidecarProtocol

extension MeetingWorld {
    package mutating func run(_ name: WorkloadName, on index: Int) {
        guard nodes[index].isAlive else { return }
        lastNumber += 1
        let credential = domain.credential(.workload(name), on: nodes[index].name, &random)
        nodes[index].workloads.append(
            .init(
                name: name, credential: credential, client: TopicTable.ClientConnectionID(number: lastNumber))
        )
        register(index, nodes[index].workloads.count - 1)
    }

    /// Runs a workload on all hosts, each of which subscribes to the others' instances.
    package mutating func runEverywhere(_ name: String) {
        guard let name = try? WorkloadName(namespace: "mesh", name: name) else { return }
        for index in nodes.indices {
            subscribe(index, to: name)
            run(name, on: index)
        }
    }

    package mutating func end(workload position: Int, on index: Int) {
        guard nodes[index].isAlive, nodes[index].workloads.indices.contains(position) else { return }
        let workload = nodes[index].workloads.remove(at: position)
        hand(.disconnected(workload.client), to: index)
        hand(.processEnded(workload.client), to: index)
    }

    package mutating func subscribe(_ index: Int, to name: WorkloadName) {
        nodes[index].listensTo.insert(name)
        if nodes[index].isAlive {
            hand(.message(MeetingNode.listener, .subscribe(domain.topic(name))), to: index)
        }
    }

    mutating func register(_ index: Int, _ position: Int) {
        nodes[index].workloads[position].sequence += 1
        let workload = nodes[index].workloads[position]
        let credential = workload.credential
        let announcement = Announcement(
            topic: domain.topic(workload.name), certificate: credential.certificate, incarnation: 1,
            sequence: workload.sequence, timeToLive: Limits.announcementLife,
            endpoints: [nodes[index].endpoint],
            versions: 1...1)
        let tombstone = Tombstone(
            certificate: credential.certificate, incarnation: 1, sequence: workload.sequence)
        hand(.connected(workload.client, userID: 0), to: index)
        let registration = NodeRegistration(
            announcements: [try! announcement.signed(by: credential.signingKey)],
            leaf: credential.certificate.encoded, issuer: credential.chain[0].encoded,
            tombstone: tombstone.signed(by: credential.signingKey), instanceDirectory: "/run/instance",
            launcherProcessID: 1)
        hand(.message(workload.client, .register(registration)), to: index)
    }

    mutating func told(_ message: NodeMessage, _ index: Int) {
        switch message {
        case .announcement(let bytes, _):
            guard let announcement = try? Announcement(canonical: bytes) else { return }
            nodes[index].told[announcement.instance] = .init(
                topic: announcement.topic, until: now + announcement.timeToLive)
        case .tombstone(let bytes):
            if let ended = try? Tombstone(canonical: bytes) { nodes[index].told[ended.instance] = nil }
        default: break
        }
    }
}
