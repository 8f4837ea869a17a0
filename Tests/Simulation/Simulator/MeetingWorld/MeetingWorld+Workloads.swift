// The sidecars on the hosts and guests of a MeetingWorld.

import Identity
import NodeLogic
import Primitives
import SidecarProtocol

extension MeetingWorld {
    /// - Parameter isOffered: whether the workload's `accepts` names another pool.
    package mutating func run(_ name: WorkloadName, on index: Int, isOffered: Bool = false) {
        guard nodes[index].isAlive else { return }
        lastNumber += 1
        let domain: Int = nodes[index].domain
        let credential = domains[domain].credential(
            .workload(name), on: nodes[index].name, at: time.wall, &random)
        if isOffered, let instance = credential.certificate.contents.instance {
            domains[domain].offeredInstances[instance] = name
        }
        nodes[index].workloads.append(
            .init(
                name: name, credential: credential, client: TopicTable.ClientConnectionID(number: lastNumber),
                isOffered: isOffered)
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
            hand(
                .message(MeetingNode.listener, .subscribe(domains[nodes[index].domain].topic(name))),
                to: index)
        }
    }

    mutating func register(_ index: Int, _ position: Int) {
        nodes[index].workloads[position].sequence += 1
        let workload = nodes[index].workloads[position]
        let credential = workload.credential
        let announcement: [UInt8] = credential.announcement(
            of: workload.name, sequence: workload.sequence, at: nodes[index].endpoint,
            isOffered: workload.isOffered)
        let tombstone = Tombstone(
            certificate: credential.certificate, incarnation: 1, sequence: workload.sequence)
        hand(.connected(workload.client, userID: 0), to: index)
        let registration = NodeRegistration(
            announcements: [announcement],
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
        case .pool(let message): told(message, index)
        default: break
        }
    }
}

extension Credential {
    /// Returns the signed announcement of the workload that has this credential.
    func announcement(of name: WorkloadName, sequence: UInt64, at endpoint: Endpoint, isOffered: Bool)
        -> [UInt8]
    {
        var announcement = Announcement(
            topic: TopicID(service: name, discoveryKey: discoveryKey), certificate: certificate,
            incarnation: 1,
            sequence: sequence, timeToLive: Limits.announcementLife, endpoints: [endpoint], versions: 1...1)
        announcement.capabilities = isOffered ? Announcement.acceptsOtherPools : 0
        return try! announcement.signed(by: signingKey)
    }

    package var certificateChain: CertificateChain { CertificateChain(leaf: certificate, issuer: chain[0]) }

    func certified(_ kind: PoolDocument.Kind, _ message: [UInt8]) -> PoolDocument {
        PoolDocument(
            kind,
            CertifiedMessage(leaf: certificate.encoded, issuer: chain[0].encoded, message: message).encoded())
    }
}
