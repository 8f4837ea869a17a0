// The messages that the hostile hosts of a MeetingWorld send to the nodes of linked pools.

import Identity
import NodeLogic
import Primitives
import SidecarProtocol

package enum PoolAttack: CaseIterable, Sendable {
    /// Sends its pool's documents with a changed bit, and documents of another domain that has the same name.
    case forges
    /// Sends genuine documents of the victim's pool and of the victim's other linked pools, and instances that must not cross.
    case impersonates
    /// Sends its pool's former policies, and a receipt for a policy that doesn't exist.
    case replays
    case oversizes
    /// Sends the messages and documents that only hosts of the victim's pool may send.
    case posesAsNeighbour
    case usesOtherLink
    case floodsSubscriptions
    case floodsRequests
    /// Sends valid changes, each of which the victim would forward to all hosts of its pool.
    case floodsChanges
}

extension MeetingWorld {
    /// Excuses a pool from the expectations that `misbeliefs` has of honest pools.
    package mutating func turnHostile(_ domain: Int) { domains[domain].isHostile = true }

    /// Makes a host announce further endpoints, which it doesn't have.
    package mutating func claim(_ endpoints: [Endpoint], on index: Int) {
        nodes[index].claimedEndpoints = endpoints
    }

    /// Carries out an attack on each of a host's connections with other pools.
    ///
    /// - Parameter name: a service that the victims call in the attacker's pool.
    package mutating func attack(_ attack: PoolAttack, from index: Int, lyingAbout name: WorkloadName) {
        for place in nodes[index].foreignLinks.values.sorted() {
            guard let victim = connections[place].ends.first(where: { $0.node != index })?.node,
                var link = linkID(of: nodes[index].domain, to: nodes[victim].domain)
            else { continue }
            if attack == .usesOtherLink {
                link =
                    domains[nodes[victim].domain].linkedDomains.keys.filter { $0 != link }.min()
                    ?? PoolLinkID(random.bytes(16))!
            }
            for body in messages(of: attack, from: index, to: victim, name) {
                say(.pool(PoolMessage(link, body)), on: place, from: index)
            }
        }
    }

    /// Returns the credential of a host that doesn't run, for a test that drives a table itself.
    package mutating func makeCredential(ofHost host: String, in domain: Int, isGuest: Bool = false)
        -> Credential
    {
        if isGuest { domains[domain].guests.insert(host) }
        return domains[domain].credential(.host(host), on: host, at: time.wall, &random)
    }

    /// Returns the announcement of an instance that doesn't run, with a valid certificate from a host's issuer.
    package mutating func makeInstance(of name: WorkloadName, on index: Int, isOffered: Bool = true)
        -> PoolDocument
    {
        let domain: Int = nodes[index].domain
        let credential: Credential = domains[domain].credential(
            .workload(name), on: nodes[index].name, at: time.wall, &random)
        return credential.certified(
            .instance,
            credential.announcement(of: name, sequence: 1, at: nodes[index].endpoint, isOffered: isOffered))
    }

    private mutating func messages(
        of attack: PoolAttack, from index: Int, to victim: Int, _ name: WorkloadName
    ) -> [PoolMessage.Body] {
        let policies: [SignedPolicy] = domains[nodes[index].domain].policies
        switch attack {
        case .forges: return forgeries(by: index, name).flatMap(\.parts)
        case .impersonates, .usesOtherLink:
            return impersonations(by: index, to: victim, name).flatMap(\.parts)
        case .replays:
            return policies.reversed().flatMap { PoolDocument(.policy, $0.encoded).parts } + [
                Self.receipt(epoch: .max, hash: 0)
            ]
        case .oversizes:
            let kind: PoolDocument.Kind = [.statement, .host, .instance][Int(random.next() % 3)]
            return [.part(kind, total: kind.bytesMaximum + 1, offset: 0, [0])]
        case .posesAsNeighbour:
            var contact = PoolContact()
            (contact.clockAhead, contact.clockReadAt) = (9_999, time.wall)
            let kind: PoolDocument.Kind = [.anchor, .bundle, .oversizedPolicy, .ownStatement][
                Int(random.next() % 4)]
            let notice: [UInt8] = CBOR.unsigned(UInt64(policies.count)).encoded()
            return [.contact(contact), .detours([nodes[index].endpoint])] + PoolDocument(kind, notice).parts
        case .floodsSubscriptions:
            return (0...Limits.poolSubscriptionsMaximum).map { _ in
                .subscribe(try! WorkloadName(namespace: "flood", name: "s\(random.next() % 1_000_000)"))
            }
        case .floodsRequests:
            let ids: [UInt64] = domains[nodes[victim].domain].policies.suffix(1).map {
                OfferedPoolDocument($0).id
            }
            return Array(repeating: .request(ids), count: 5_000)
        case .floodsChanges: return changes(by: index, to: victim)
        }
    }

    /// Returns a new domain with the name of `domain`, whose policy claims the ID of `domain`.
    private mutating func lookalike(of domain: Int) -> MeetingDomain {
        var copy = MeetingDomain(name: domains[domain].name, random: &random, at: time.wall)
        let id: TrustDomainID = domains[domain].bundle.id
        _ = copy.signPolicy(at: time.wall, &random) { $0.trustDomain = id }
        return copy
    }

    private mutating func forgeries(by index: Int, _ name: WorkloadName) -> [PoolDocument] {
        var outsiders: MeetingDomain = lookalike(of: nodes[index].domain)
        outsiders.replaceManager(at: time.wall, &random)
        let credential: Credential = outsiders.credential(
            .workload(name), on: nodes[index].name, at: time.wall, &random)
        let genuine: [PoolDocument] = documents(of: index)
        return genuine.map {
            PoolDocument($0.kind, MeetingMalice.flippingBit(of: $0.bytes, Int(random.next() % 100_000)))
        }
            + outsiders.bundle.roster.statements.map { PoolDocument(.statement, $0.encoded) }
            + [
                PoolDocument(.policy, outsiders.policies[0].encoded),
                credential.certified(
                    .instance,
                    credential.announcement(of: name, sequence: 1, at: nodes[index].endpoint, isOffered: true)
                ),
            ]
    }

    private mutating func impersonations(by index: Int, to victim: Int, _ name: WorkloadName)
        -> [PoolDocument]
    {
        let (own, victims): (Int, Int) = (nodes[index].domain, nodes[victim].domain)
        let others: [Int] =
            [victims] + domains[victims].linkedDomains.values.filter { $0 != own }.sorted().prefix(2)
        var all: [PoolDocument] = [
            makeInstance(of: name, on: index, isOffered: false),
            makeInstance(of: try! WorkloadName(namespace: name.namespace, name: "unwanted"), on: index),
            makeInstance(of: try! WorkloadName(namespace: "mesh", name: "gateway"), on: index),
        ]
        for host in others.compactMap({ liveHosts(of: $0).first { !nodes[$0].workloads.isEmpty } }) {
            all += documents(of: host)
            // The attacker's own issuer certifies the ID of another pool's instance, and signs that instance's tombstone.
            let workload: MeetingNode.Workload = nodes[host].workloads[0]
            let credential: Credential = domains[own].credential(
                .workload(workload.name), on: nodes[index].name, instance: workload.instance, at: time.wall,
                &random)
            let tombstone = Tombstone(certificate: credential.certificate, incarnation: 1, sequence: 1 << 20)
            all.append(credential.certified(.tombstone, tombstone.signed(by: credential.signingKey)))
        }
        return all
    }

    /// The genuine policy of a host's pool, and the announcements of the host and its instances.
    private func documents(of index: Int) -> [PoolDocument] {
        let node: MeetingNode = nodes[index]
        return domains[node.domain].policies.suffix(1).map { PoolDocument(.policy, $0.encoded) }
            + [node.credential.certified(.host, node.lanAnnouncement?.announcement ?? [])]
            + node.workloads.map {
                $0.credential.certified(
                    .instance,
                    $0.credential.announcement(
                        of: $0.name, sequence: $0.sequence, at: node.endpoint, isOffered: $0.isOffered))
            }
    }

    /// Returns announcements of the attacker at ever new ports, between receipts that contradict each other.
    private mutating func changes(by index: Int, to victim: Int) -> [PoolMessage.Body] {
        let credential: Credential = nodes[index].credential
        let epoch: UInt64 = domains[nodes[victim].domain].policies.last?.head.epoch ?? 0
        return (0..<100).flatMap { (number: UInt16) -> [PoolMessage.Body] in
            nodes[index].sequence += 1
            let announcement = Announcement(
                topic: TopicID(name: TopicName.hosts, key: credential.discoveryKey),
                certificate: credential.certificate,
                incarnation: 1, sequence: nodes[index].sequence, timeToLive: Limits.announcementLife,
                endpoints: [nodes[index].endpoint, Endpoint(nodes[index].address, 1 + number)],
                versions: 1...1)
            return credential.certified(.host, try! announcement.signed(by: credential.signingKey)).parts + [
                Self.receipt(epoch: epoch, hash: random.next())
            ]
        }
    }

    private static func receipt(epoch: UInt64, hash: UInt64) -> PoolMessage.Body {
        let item: CBOR = .array([
            .unsigned(120), .bytes([UInt8](repeating: 0, count: 16)), .unsigned(8),
            .array([.unsigned(epoch), .unsigned(hash), .unsigned(0), .bool(false)]),
        ])
        guard case .pool(let message)? = try? NodeMessage(canonical: item.encoded()) else {
            preconditionFailure("a receipt has a new encoding")
        }
        return message.body
    }
}
