// The linked pools of a MeetingWorld: their operators' commands, and the shell that carries out a node's `PoolEffect`s.
//
// A host of another pool can connect only to a public address, unless the link was made over a private network.

import Identity
import NodeLogic
import Primitives
import SidecarProtocol

extension MeetingWorld {
    // MARK: Commands

    /// Starts the hosts of a new pool, and returns the index of its domain.
    ///
    /// - Parameter reachable: the number of hosts with a public address, which are the first hosts; nil for all hosts.
    @discardableResult
    package mutating func addPool(_ name: String, hosts count: Int, reachable: Int? = nil) -> Int {
        let domain: Int = domains.count
        domains.append(MeetingDomain(name: name, random: &random, at: time.wall))
        for number in 0..<count { addHost(to: domain, isPublic: number < reachable ?? count) }
        publishPolicy(in: domain)
        return domain
    }

    /// Signs a pool's next policy, and gives it to the first of the pool's live hosts that the policy doesn't remove.
    package mutating func publishPolicy(in domain: Int, _ change: (inout PolicyDocument) -> Void = { _ in }) {
        let policy: SignedPolicy = domains[domain].signPolicy(at: time.wall, &random, change)
        hand(.savedPolicy(policy.encoded), to: manager(of: domain))
    }

    private func manager(of domain: Int) -> Int {
        let revoked: Set<[UInt8]> = domains[domain].revokedKeyIDs
        return liveHosts(of: domain).first { !revoked.contains(nodes[$0].issuerKeyID) }!
    }

    /// Links two pools as `mesh pool link` does, with a token from the pool `inviter`. Replaces any earlier link between them.
    @discardableResult
    package mutating func link(_ domain: Int, to inviter: Int, seeds: [JoinToken.Address]? = nil)
        -> PoolLinkID
    {
        let id: PoolLinkID = prepareLink(domain, to: inviter, seeds: seeds)
        for side in [inviter, domain] { publishPolicy(in: side) }
        return id
    }

    /// Writes both sides' files of a link, which applies once both pools have published their next policies.
    @discardableResult
    package mutating func prepareLink(_ domain: Int, to inviter: Int, seeds: [JoinToken.Address]? = nil)
        -> PoolLinkID
    {
        let (id, key): (PoolLinkID, [UInt8]) = (PoolLinkID(random.bytes(16))!, random.bytes(32))
        let endpoint: Endpoint = nodes[manager(of: inviter)].endpoint
        for (own, other) in [(domain, inviter), (inviter, domain)] {
            let anchor = PoolAnchor(
                bundle: domains[other].bundle, ownBundle: domains[own].bundle, key: key,
                seeds: own == domain ? seeds ?? [.endpoint(endpoint)] : [])
            let link = PoolLink(
                id: id, pool: PoolName(parsing: domains[other].name)!, anchor: anchor,
                policyEpoch: domains[other].policies.last?.head.epoch ?? 0,
                allowsPrivateAddresses: endpoint.address.isInternal)
            removeLink(of: own, to: other)
            domains[own].links.append(link)
            domains[own].linkedDomains[id] = other
            nodes[manager(of: own)].savedPools[id] = try! PoolRecord(link, anchor: anchor.encoded()).encoded()
        }
        return id
    }

    /// Ends a link in the pool `domain` alone.
    package mutating func unlink(_ domain: Int, from other: Int) {
        removeLink(of: domain, to: other)
        publishPolicy(in: domain)
    }

    private mutating func removeLink(of domain: Int, to other: Int) {
        guard let id = linkID(of: domain, to: other) else { return }
        domains[domain].links.removeAll { $0.id == id }
        domains[domain].linkedDomains[id] = nil
        for index in domains[domain].members {
            for name in nodes[index].calls.removeValue(forKey: id)?.sorted() ?? [] {
                tellNode(index, id, .unsubscribe(name))
            }
        }
    }

    package func linkID(of domain: Int, to other: Int) -> PoolLinkID? {
        domains[domain].linkedDomains.first { $0.value == other }?.key
    }

    /// Revokes a host's issuer, as `mesh hosts remove` does. The host keeps running.
    package mutating func remove(_ index: Int) {
        let revocation = PolicyRevocation(.issuer(keyID: nodes[index].issuerKeyID), reason: "removed")
        publishPolicy(in: nodes[index].domain) { $0.revocations.append(revocation) }
    }

    /// Replaces a pool's manager. All of the pool's live hosts get the new trust bundle at once, and renew their certificates.
    package mutating func replaceManager(of domain: Int) {
        domains[domain].replaceManager(at: time.wall, &random)
        let hosts: [Int] = liveHosts(of: domain)
        for index in hosts { hand(.trust(domains[domain].bundle, domains[domain].discoveryKey), to: index) }
        for index in hosts {
            nodes[index].credential = renewed(nodes[index].credential, on: index)
            announce(index)
            for position in nodes[index].workloads.indices {
                nodes[index].workloads[position].credential = renewed(
                    nodes[index].workloads[position].credential, on: index)
                register(index, position)
            }
        }
        publishPolicy(in: domain)
    }

    private mutating func renewed(_ credential: Credential, on index: Int) -> Credential {
        let contents: CertificateContents = credential.certificate.contents
        return domains[nodes[index].domain].credential(
            contents.subject!, on: nodes[index].name, instance: contents.instance, at: time.wall, &random)
    }

    /// Subscribes a host's listening sidecar to a service of a linked pool, or ends that subscription.
    package mutating func call(_ name: WorkloadName, in other: Int, from index: Int, isWanted: Bool = true) {
        let link: PoolLinkID = linkID(of: nodes[index].domain, to: other)!
        if isWanted {
            nodes[index].calls[link, default: []].insert(name)
        } else {
            nodes[index].calls[link]?.remove(name)
        }
        tellNode(index, link, isWanted ? .subscribe(name) : .unsubscribe(name))
    }

    mutating func tellNode(_ index: Int, _ link: PoolLinkID, _ body: PoolMessage.Body) {
        if nodes[index].isAlive {
            hand(.message(MeetingNode.listener, .pool(PoolMessage(link, body))), to: index)
        }
    }

    /// The hosts of other pools with which a host has an open connection that it has dialled.
    package func dialledHosts(of index: Int) -> [Int] {
        nodes[index].foreignLinks.values.map { connections[$0].ends }.filter { $0[0].node == index }.map {
            $0[1].node
        }.sorted()
    }

    // MARK: The shell of a node

    mutating func perform(_ effect: PoolEffect, on index: Int) {
        nodes[index].otherPoolEffects += 1
        let run: Int = nodes[index].run
        switch effect {
        case .dial(let id, let link, let address):
            foreignDials["\(address)", default: 0] += 1
            nodes[index].foreignDials.insert(id)
            events.add(
                .arriveInPool(from: index, run: run, id, link, address: resolve(address)), at: now + delay())
        case .send(let id, let message):
            guard let place = nodes[index].foreignLinks[id] else { return }
            if let instance = Self.instance(in: message),
                domains[nodes[index].domain].offeredInstances[instance] == nil
            {
                leaks.append("\(fullName(of: index)) has sent an instance that isn't offered")
            }
            say(.pool(message), on: place, from: index)
        case .close(let id, _):
            nodes[index].foreignDials.remove(id)
            guard let place = nodes[index].foreignLinks.removeValue(forKey: id) else { return }
            // The other end notices the closure only if the path works, and otherwise notices the silence.
            if isWhole(place) { events.add(.dismiss(place), at: now + .milliseconds(500)) }
        case .load(let link):
            if let bytes = nodes[index].savedPools[link] {
                events.add(.pool(index, run: run, .saved(link, bytes)), at: now)
            }
        case .save(let link, let isUrgent):
            guard savesPoolFiles else { return }
            if isUrgent {
                save(link, on: index)
            } else {
                events.add(.save(index, run: run, link), at: now + .milliseconds(100))
            }
        case .remove(let link): nodes[index].savedPools[link] = nil
        case .keysChanged: break
        }
    }

    mutating func save(_ link: PoolLinkID, on index: Int) {
        if let record = nodes[index].table.record(of: link) {
            nodes[index].savedPools[link] = record.encoded()
        }
    }

    /// Saves a node's policies, and disconnects the neighbours that they remove.
    mutating func adoptPolicies(on index: Int) {
        if savesPoolFiles { nodes[index].savedPolicies = nodes[index].table.signedPolicies.map(\.encoded) }
        guard !nodes[index].table.revokedIssuers.isEmpty else { return }
        for place in nodes[index].links.values.sorted()
        where connections[place].ends.contains(where: { $0.node != index && hasRemoved(index, $0.node) }) {
            events.add(.dismiss(place), at: now)
        }
    }

    /// Returns the endpoint of an address. The DNS name `HOST.POOL` stands for the current address of that host.
    private func resolve(_ address: JoinToken.Address) -> String {
        guard case .name(let name, _) = address,
            let node = nodes.first(where: { "\($0.name).\(domains[$0.domain].name)" == name })
        else { return "\(address)" }
        return "\(node.endpoint)"
    }

    mutating func arriveInPool(from index: Int, _ id: PoolConnectionID, _ link: PoolLinkID, _ address: String)
    {
        guard nodes[index].foreignDials.remove(id) != nil else { return }
        let isOnSameNetwork: Bool = nodes[index].table.record(of: link)?.link.allowsPrivateAddresses == true
        let callee: Int? = hostsByEndpoint[address].flatMap {
            nodes[$0].side == nodes[index].side && (isOnSameNetwork || !nodes[$0].address.isInternal)
                ? $0 : nil
        }
        // Only a host of the other pool that has the link's key answers. Any other host refuses at once.
        guard let callee, nodes[callee].isAlive, nodes[callee].domain != nodes[index].domain,
            nodes[callee].table.record(of: link) != nil
        else {
            let duration: MonotonicTime.Duration = callee == nil ? .seconds(5) : .milliseconds(1)
            return events.add(.pool(index, run: nodes[index].run, .closed(id)), at: now + duration)
        }
        let accepted = PoolConnectionID(number: PoolConnectionID.firstAccepted + lastNumber)
        let ends: [End] = [(index, id), (callee, accepted)].map { node, id in
            lastNumber += 1
            return End(
                node: node, run: nodes[node].run, link: .init(number: lastNumber),
                address: nodes[node].address,
                dialled: nil, foreign: id)
        }
        connections.append(Connection(ends: ends, delay: delay()))
        nodes[index].foreignLinks[id] = connections.count - 1
        nodes[callee].foreignLinks[accepted] = connections.count - 1
        for (own, id, other) in [(index, id, callee), (callee, accepted, index)] {
            let chain: CertificateChain = nodes[other].credential.certificateChain
            hand(
                .pool(
                    .established(id, link, chain: chain, endpoint: nodes[other].endpoint, clock: time.wall)),
                to: own)
        }
    }

    /// Records a message to a host's listening sidecar.
    mutating func told(_ message: PoolMessage, _ index: Int) {
        nodes[index].otherPoolEffects += 1
        guard let instance = Self.instance(in: message), case .part(.instance, _, _, _) = message.body,
            let other = domains[nodes[index].domain].linkedDomains[message.link]
        else { return }
        nodes[index].toldOfForeign.insert(instance)
        if domains[other].offeredInstances[instance].flatMap({
            nodes[index].calls[message.link]?.contains($0)
        }) != true {
            leaks.append(
                "\(fullName(of: index)) has told its sidecar of an instance that isn't wanted or isn't offered"
            )
        }
    }

    /// Returns the instance whose announcement or tombstone a message carries.
    private static func instance(in message: PoolMessage) -> InstanceID? {
        guard case .part(let kind, _, _, let bytes) = message.body, kind == .instance || kind == .tombstone,
            let sent = try? CertifiedMessage(canonical: bytes)
        else { return nil }
        return (try? Certificate(canonical: sent.leaf))?.contents.instance
    }
}
