// Discovery of a callee's instances, and dialling them.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// Subscribes to a callee's topic and connects to its instances. The sidecar then stays connected while the callee is configured.
    mutating func subscribeAndConnectToCallee(_ name: PeerName) {
        guard let wasWanted = callees[name]?.isWanted else { return }
        callees[name]?.isWanted = true
        if !wasWanted {
            callees[name]?.lookupStart = now.monotonic
            setSubscription(to: name, isWanted: true)
        }
        subscribeToCallee(name)
        connectToCalleeInstances(of: name)
    }

    mutating func subscribeToCallee(_ name: PeerName) {
        guard let callee = callees[name], callee.isWanted, callee.topic == nil, let credential,
            let local = name.local
        else { return }
        let topic = TopicID(service: local, discoveryKey: credential.discoveryKey)
        callees[name]?.topic = topic
        if isNodeConnected { effects.append(.subscribe(topic)) }
    }

    mutating func handleNodeConnected() {
        isNodeConnected = true
        for (name, callee) in callees where callee.isWanted { callees[name]?.lookupStart = now.monotonic }
        registerWithNode()
        syncPolicyWithNode()
        resubscribeToAllTopics()
        followPoolsAgain()
    }

    /// Subscribes to all discovery topics again. The node then resends every instance announcement, so that this sidecar
    /// reevaluates the announcements that it skipped earlier.
    mutating func resubscribeToAllTopics() {
        guard isNodeConnected else { return }
        for name in callees.keys.sorted() {
            if let topic = callees[name]?.topic { effects.append(.subscribe(topic)) }
        }
        if let replicaTopic { effects.append(.subscribe(replicaTopic)) }
        subscribeToChannels()
    }

    /// Connects to the called workload `name`, reusing existing sessions. Dials the remaining instances, normally up to the
    /// session limit. Skips an instance if a dial is in progress or its retry delay hasn't passed.
    mutating func connectToCalleeInstances(of name: PeerName) {
        guard !isStopping, !authorizer.isOwnCertificateRevoked, let callee = callees[name], callee.isWanted
        else {
            return
        }
        for id in links.keys.sorted() where !callee.sessions.contains(id) {
            if let link = links[id], link.peer?.workload == name, !link.isRetired {
                useSessionForCallee(id, for: name)
            }
        }
        guard !isOwnCertificateExpired else { return }
        for instance in instancesToDial(name) { dial(instance, of: name) }
    }

    /// Dials one instance of the callee `name`.
    ///
    /// - Parameter isDirect: whether to skip relays.
    mutating func dial(
        _ instance: InstanceID, of name: PeerName, isDirect: Bool = false
    ) {
        let link: PoolLink? = link(to: name)
        guard let provider = callees[name]?.providers[instance], name.isForeign == (link != nil) else {
            return
        }
        let announcement = provider.announcement
        lastLink += 1
        let id = LinkID(number: lastLink)
        links[id] = PeerConnectionState(phase: .dialling(name, instance), establishedAt: now.monotonic)
        callees[name]?.providers[instance]?.link = id
        var target = PeerDialTarget(
            endpoints: announcement.ownEndpoints, staticKey: announcement.staticKey,
            workload: name.nameInPool,
            topic: announcement.topic, versions: announcement.versions)
        target.instance = instance
        if let link {
            restrict(&target, to: link, announced: announcement.relays, isDirect: isDirect)
        } else if !isDirect {
            target.relays = relayEndpointsToTry(for: provider, failedDials: provider.failures)
            target.awaitsCall = canRequestCallbackConnection(from: provider)
            target.relayTimeout = target.awaitsCall ? Limits.relayTimeout : Limits.callTimeout
            scheduleCallbackRequest(workload: name, instance: instance)
        }
        effects.append(.dial(id, target))
    }

    /// Returns the instances to dial. They are dialled in parallel, so a hung instance delays no others.
    private func instancesToDial(_ name: PeerName) -> [InstanceID] {
        guard let callee = callees[name] else { return [] }
        let reached = Set(
            callee.sessions.compactMap { id in
                links[id].flatMap { $0.liveness.isUnresponsive ? nil : $0.session?.certificate.instance }
            })
        let dials = callee.providers.values.count { $0.link != nil }
        let room =
            (name.isForeign ? Limits.foreignCalleeSessionsMaximum : Limits.calleeSessionsMaximum) - dials
            - callee.sessions.count {
                !instanceAllowsNoPorts(onSession: $0) && links[$0]?.liveness.isUnresponsive != true
            }
        let others = callee.providers.filter { id, provider in
            provider.link == nil && now.monotonic < provider.expiry && !reached.contains(id)
                && timers[.redial(name, id)] == nil
        }.keys.map { (dialSortKey(of: $0, name), $0) }.sorted { $0.0 < $1.0 }.map(\.1)
        let first = Array(others.prefix(max(0, room)))
        return first
            + instancesNeededForSubsets(among: others.dropFirst(first.count), of: name, alreadyDialled: first)
    }

    /// Schedules a redial with exponential backoff after a failed dial or a lost session.
    mutating func scheduleRedial(_ name: PeerName, _ instance: InstanceID) {
        guard let provider = callees[name]?.providers[instance], !isStopping else { return }
        callees[name]?.providers[instance]?.failures &+= 1
        let delay = min(
            Limits.redialDelayFirst * (2 << min(provider.failures, 10)), Limits.redialDelayMaximum)
        timers.set(.redial(name, instance), at: now.monotonic + delay)
    }

    /// Marks the dial to a callee's instance as finished, whether it succeeded or failed.
    mutating func clearPendingDial(
        connection id: LinkID, to dialled: (name: PeerName, instance: InstanceID)?
    ) {
        guard let dialled, callees[dialled.name]?.providers[dialled.instance]?.link == id else { return }
        callees[dialled.name]?.providers[dialled.instance]?.link = nil
    }

    func dialledInstance(of id: LinkID) -> (name: PeerName, instance: InstanceID)? {
        if case .dialling(let name, let instance)? = links[id]?.phase { return (name, instance) }
        return nil
    }

    // MARK: Announcements

    mutating func handleAnnouncement(_ bytes: [UInt8], _ certificates: [[UInt8]]) {
        guard let credential else { return }
        do {
            let announcement = try Announcement(canonical: bytes)
            let isReplica = announcement.topic == replicaTopic
            let callee = callees.first { $0.value.topic == announcement.topic }
            let namespace = channels.topics[announcement.topic]
            guard isReplica || callee != nil || namespace != nil else { return }
            let name: WorkloadName = callee?.key.local ?? configuration.workload
            guard certificates.count == 2 else {
                return log(
                    .warning, "ignoring announcement for \(name): expected leaf and issuer certificates")
            }
            let chain = CertificateChain(
                leaf: try Certificate(canonical: certificates[0]),
                issuer: try Certificate(canonical: certificates[1]))
            let verified = try credential.bundle.verify(chain, at: now.wall)
            try announcement.verify(
                certificate: verified.certificate, discoveryKey: credential.discoveryKey, at: now.wall)
            let isRight = namespace.map { verified.identity.workload?.namespace == $0 }
            guard isRight ?? (verified.identity.workload == name) else {
                return log(
                    .warning, "ignoring announcement from \(verified.identity) on the topic of \(name)")
            }
            let provider = DiscoveredInstance(
                announcement: announcement, certificate: verified.certificate, issuer: chain.issuer,
                expiry: now.monotonic
                    + announcement.remainingLifetime(under: verified.certificate, at: now.wall))
            if namespace != nil { return handleSubscriberAnnouncement(provider) }
            if isReplica { handleReplicaAnnouncement(provider) }
            if let callee { recordAnnouncedInstance(provider, of: callee.key, callee: callee.value) }
        } catch {
            log(.warning, "announcement refused: \(error)")
        }
    }

    mutating func recordAnnouncedInstance(
        _ provider: DiscoveredInstance, of name: PeerName, callee: CalleeState
    ) {
        let id = provider.announcement.instance
        guard id != instance || name.isForeign else { return }
        guard let subject = provider.subject, !authorizer.isRevoked(subject) else {
            return log(.warning, "ignoring announcement from \(name): its certificate is revoked")
        }
        if let known = callee.providers[id]?.announcement, known.supersedes(provider.announcement) { return }
        guard callee.providers[id] != nil || evictInstanceIfTableFull(of: name) else {
            return log(
                .warning, "ignoring an instance of \(name): more than \(Limits.providersMaximum) instances")
        }
        let known = callee.providers[id]?.announcement
        let isNew = known?.incarnation != provider.announcement.incarnation
        let isElsewhere = known.map { $0.addresses != provider.announcement.addresses } ?? false
        callees[name]?.providers[id, default: provider].announcement = provider.announcement
        callees[name]?.providers[id]?.certificate = provider.certificate
        callees[name]?.providers[id]?.expiry = provider.expiry
        callees[name]?.providers[id]?.issuer = provider.issuer
        // Cancel the redial backoff if the instance has a new sidecar, because the failed dials went to the instance's previous
        // sidecar.
        if isNew { timers.remove(.redial(name, id)) }
        if isElsewhere { handleInstanceAddressChange(id, name) }
        assignVIPToPeerInstance(tag: provider.announcement.tag, workload: name)
        connectToCalleeInstances(of: name)
        resumeDialsToReadyInstances()
    }

    /// Evicts an expired or unreachable instance if the table is full. Returns whether there is room for a new instance.
    private mutating func evictInstanceIfTableFull(of name: PeerName) -> Bool {
        guard let callee = callees[name], callee.providers.count >= Limits.providersMaximum else {
            return true
        }
        let reached = Set(callee.sessions.compactMap { links[$0]?.session?.certificate.instance })
        let idle = callee.providers.filter { $0.value.link == nil && !reached.contains($0.key) }
        let last =
            idle.first { $0.value.expiry <= now.monotonic }
            ?? idle.filter { $0.value.failures > 0 }.max { $0.value.failures < $1.value.failures }
        guard let instance = last?.key else { return false }
        callees[name]?.providers[instance] = nil
        timers.remove(.redial(name, instance))
        timers.remove(.call(name, instance))
        return true
    }

    mutating func handleInstanceTombstone(_ bytes: [UInt8]) {
        guard let tombstone = try? Tombstone(canonical: bytes) else {
            return log(.warning, "ignoring malformed tombstone")
        }
        for name in callees.keys where !name.isForeign { applyTombstone(tombstone, toCallee: name) }
        applyReplicaTombstone(tombstone)
        applySubscriberTombstone(tombstone)
    }

    mutating func applyTombstone(_ tombstone: Tombstone, toCallee name: PeerName) {
        guard let provider = callees[name]?.providers[tombstone.instance],
            (try? tombstone.verify(certificate: provider.certificate)) != nil,
            tombstone.cancels(provider.announcement)
        else { return }
        callees[name]?.providers[tombstone.instance] = nil
        timers.remove(.redial(name, tombstone.instance))
        timers.remove(.call(name, tombstone.instance))
    }
}
