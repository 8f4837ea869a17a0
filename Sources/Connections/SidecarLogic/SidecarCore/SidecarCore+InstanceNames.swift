// The addresses and DNS names of a workload's individual instances: `tasks.web`, `shop-web-2`, `web-2` and `web.i--2.mesh`.
//
// An instance's address is a hash of its tag (`InstanceAddressHashInput`): its number or host name, plus a salt. The instance
// sends the tag when it announces itself, and at the start of each session with another sidecar. If the hash collides, no other
// address is tried: the instance appears at the address that all instances of its workload share, and is omitted from lists of
// instances.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// Assigns this instance's address. Must run before any other workload is assigned one.
    mutating func assignInstanceAddress(in domain: TrustDomainID) {
        guard let tag = statement?.tag else { return }
        let name: WorkloadName = configuration.workload
        ownInstanceAddress = VirtualAddressTable.preferredAddress(
            name, instance: tag, domain: domain, in: ranges.own)
        _ = addresses?.assignAddress(to: name, instance: tag)
        // This instance now has its own address. Release the address that belongs to the whole workload, so that it can refer to
        // the other instances.
        addresses?.own = nil
    }

    /// Assigns a virtual IP to another instance by hashing its `tag`, and returns that address. Returns nil if `tag` is nil, or
    /// if the address is taken. For example, the result is nil for this instance's predecessor, which has the same tag as this
    /// instance.
    @discardableResult
    mutating func assignVIPToPeerInstance(tag: InstanceAddressHashInput?, workload name: PeerName)
        -> UInt32?
    {
        guard let tag, let local = name.local,
            let address = addresses?.assignAddress(to: local, instance: tag),
            address != ownInstanceAddress
        else { return nil }
        if callees[name]?.routes.subsets[.instance(tag)] == nil {
            callees[name]?.routes.subsets[.instance(tag)] = SubsetRoutingState(
                address: address, isWanted: false)
        }
        return address
    }

    /// Stores the information from which the peer instance's address and DNS names are derived. The peer sends it once per
    /// session, before any connections or access decisions.
    mutating func handleInstanceAddressInfo(_ statement: InstanceAddressAndDNSInfo, on id: LinkID) {
        guard let name = links[id]?.peer?.workload, links[id]?.route.statement == nil else { return }
        links[id]?.route.statement = statement
        assignVIPToPeerInstance(tag: statement.tag, workload: name)
    }

    /// Returns the tags (the inputs of the address hash) of those instances of `name` that accept connections, or are expected to.
    private func liveInstanceTags(of name: PeerName) -> [InstanceAddressHashInput] {
        guard let callee = callees[name] else { return [] }
        var providers: [InstanceID: DiscoveredInstance] = callee.providers
        var tags: Set<InstanceAddressHashInput> = []
        for id in callee.sessions {
            guard let link = links[id], let tag = link.route.statement?.tag else { continue }
            if let instance = link.session?.certificate.instance { providers[instance] = nil }
            let isClosed: Bool = link.verdicts?.ports.isEmpty == false && instanceAllowsNoPorts(onSession: id)
            if !isClosed, !link.liveness.isUnresponsive { tags.insert(tag) }
        }
        for provider in providers.values where provider.failures == 0 && now.monotonic < provider.expiry {
            if let tag = provider.announcement.tag { tags.insert(tag) }
        }
        for case (.instance(let tag), let route) in callee.routes.subsets where !route.awaited.isEmpty {
            tags.insert(tag)
        }
        return tags.sorted()
    }

    private mutating func assignVIPAndStartUsingInstance(
        _ tag: InstanceAddressHashInput, of name: PeerName
    )
        -> UInt32?
    {
        guard let address = assignVIPToPeerInstance(tag: tag, workload: name) else { return nil }
        markSubsetInUseAndConnect(.instance(tag), of: name)
        return address
    }

    // MARK: Names

    /// Parses a DNS name that refers to one instance, or to a list of a workload's instances. Returns nil for an external name.
    /// Called after the name has matched no workload and no `egress` entry.
    func parseInstanceDNSName(_ asked: String, _ query: DNSQueryID) -> (
        name: PeerName, subject: PendingNameQuery.QueriedName
    )? {
        let namespace: String = configuration.workload.namespace
        if asked.hasPrefix(MeshDNSNames.listPrefix) {
            let rest: String = expandShortDNSName(
                String(asked.dropFirst(MeshDNSNames.listPrefix.count)), query)
            guard case .workload(let name) = MeshDNSNames.parse(rest, namespace: namespace),
                isKnownWorkload(PeerName(name))
            else {
                return nil
            }
            return (PeerName(name), .list)
        }
        for (name, label, hasProject) in MeshDNSNames.candidateInstances(
            forHostName: asked, namespace: namespace)
        where isKnownWorkload(PeerName(name)) {
            // Accept the name only if it ends with a known instance's number or host name, or if it has a project prefix and ends
            // with a number. Any other name, such as `db-backup`, may be a machine on the local network. Its lookup must not wait
            // for the workload `db`.
            let isKnown: Bool =
                addresses?.latestInstanceTag(of: name, label: label) != nil
                || hasProject && UInt16(label) != nil
            if isKnown { return (PeerName(name), .instance(label, otherwise: asked)) }
        }
        return nil
    }

    /// Returns the addresses of all instances: this one first, then the others in rotating order.
    mutating func instanceAddresses(of name: PeerName, _ query: DNSQueryID) -> [UInt32] {
        let others: [UInt32] = liveInstanceTags(of: name).compactMap {
            assignVIPAndStartUsingInstance($0, of: name)
        }
        let first: Int = others.isEmpty ? 0 : roundRobinIndex(for: query, count: others.count)
        let own: UInt32? = name == configuration.workload ? ownInstanceAddress : nil
        return (own.map { [$0] } ?? []) + others[first...] + others[..<first]
    }

    /// Returns whether the DNS name `asked` resolves to a list of all instances of the workload `name`. Another workload's
    /// instances declare which names do so. For this sidecar's own workload, names do so if this instance has its own address.
    /// The result is false for names ending in `.mesh`, and `tasks.` names are handled elsewhere.
    func resolvesToAllInstances(_ asked: String, of name: PeerName) -> Bool {
        guard !asked.hasSuffix(".mesh") else { return false }
        if name == configuration.workload { return statement != nil }
        return callees[name]?.sessions.contains {
            links[$0]?.route.statement?.resolvesToInstanceList(dnsName: asked) == true
        }
            ?? false
    }

    /// Returns the address of the instance with this label, or nil if the instance is unknown or has no address. A sole instance
    /// has the label 1.
    mutating func address(ofInstance label: String, of name: PeerName) -> UInt32? {
        if name == configuration.workload, label == statement?.tag.label ?? "1" { return ownAddress?.v4 }
        let live: InstanceAddressHashInput? = liveInstanceTags(of: name).first { $0.label == label }
        if let tag = live ?? name.local.flatMap({ addresses?.latestInstanceTag(of: $0, label: label) }) {
            guard let address = assignVIPAndStartUsingInstance(tag, of: name) else { return nil }
            // If the program saw connections from that workload arrive from a loopback address, return the instance's loopback
            // address too. The two must match, because programs often check a reverse DNS lookup with a forward lookup.
            let isLocal: Bool =
                callees[name] == nil && callers[name].map(VirtualAddressTable.isLoopbackSourceAddress) == true
            return isLocal ? VirtualAddressTable.sourceAddressForLoopbackDelivery(from: address) : address
        }
        guard label == "1", let callee = callees[name],
            max(callee.providers.count, callee.sessions.count) > 0,
            !callee.routes.subsets.keys.contains(where: \.isInstance)
        else { return nil }
        return callee.address
    }

    // MARK: Connecting to instances that have no session with this sidecar yet

    /// Pauses a connection attempt while the target instance is discovered and dialled. Returns false if neither is in progress,
    /// or if too many attempts are paused.
    mutating func pauseDialUntilInstanceConnects(_ id: HeldConnectionAttemptID, at address: UInt32) -> Bool {
        guard instanceDials.count < Limits.heldDialsMaximum else { return false }
        if addresses?.peer(at: address) == nil {
            // The address is unknown, but may belong to an instance of a workload that this sidecar hasn't looked up yet. So look
            // up all such workloads that the program may call.
            let unasked: [PeerName] = callees.filter { !$0.value.isWanted && !$0.key.isForeign }.keys.sorted()
            guard addresses?.isAssignable(address) == true, !unasked.isEmpty else { return false }
            for name in unasked { subscribeAndConnectToCallee(name) }
        } else if !startConnectingToInstance(at: address) {
            return false
        }
        instanceDials[id] = address
        timers.set(.instanceDial(id), at: now.monotonic + Limits.queryHold)
        return true
    }

    /// Starts connecting to the instance at this address. Returns true if the instance is announced but hasn't sent its per-port
    /// access decisions yet.
    private mutating func startConnectingToInstance(at address: UInt32) -> Bool {
        guard let name = addresses?.peer(at: address), let subset = instanceSubset(forAddress: address),
            subset.isInstance
        else { return false }
        markSubsetInUseAndConnect(subset, of: name)
        return hasInstance(in: subset, of: name)
            && calleeSessionIDs(of: name, in: subset).allSatisfy { links[$0]?.verdicts == nil }
    }

    /// Resumes the paused connection attempts that no longer need to wait. Called when an instance announces itself, or reports
    /// which of its ports this caller may use.
    mutating func resumeDialsToReadyInstances() {
        for (id, address) in instanceDials.sorted(by: { $0.key.number < $1.key.number })
        where addresses?.peer(at: address) != nil && !startConnectingToInstance(at: address) {
            resumePausedInstanceDial(id)
        }
    }

    mutating func resumePausedInstanceDial(_ id: HeldConnectionAttemptID) {
        guard instanceDials.removeValue(forKey: id) != nil else { return }
        timers.remove(.instanceDial(id))
        effects.append(.releaseDial(id))
    }
}
