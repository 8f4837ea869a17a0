// Handles this sidecar's own certificates, and the announcements that tell other sidecars where to reach it.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    mutating func adoptCredential(_ credential: Credential) {
        let isFirst = self.credential == nil
        let isOtherBundle = self.credential?.bundle != credential.bundle
        previousStaticKey = self.credential?.staticKey
        self.credential = credential
        renewalProblem = nil
        adoptPolicyRequiredByCertificate(credential, isFirstCertificate: isFirst)
        closeOrReopenEgressOnRevocation()
        scheduleCertificateTimers()
        if isOtherBundle { closeUntrustedSessions() }
        if isFirst {
            initializeAddresses(in: credential.bundle.id)
            setUpCalleeAddressesAndListeners()
            if configuration.hasState {
                effects.append(.listen(ranges.own.stateEndpoint.address, VirtualAddressRange.statePort))
            }
            if wantsIPv6 { enableIPv6() }
            allowLiteralEgressAddresses()
        }
        for name in callees.keys.sorted() { subscribeToCallee(name) }
        subscribeToReplicas()
        updateSubscriberDiscoveryTopics()
        // Resubscribe after a trust bundle change, because hosts may have announced workloads under root certificates that
        // weren't known before.
        if isOtherBundle, !isFirst { resubscribeToAllTopics() }
        reauthorizeFlows()
        registerWithNode()
        sendPortVerdictsToAllCallers()
        for id in links.keys.sorted() { sendPolicyVersions(on: id) }
        for name in callees.keys.sorted() { connectToCalleeInstances(of: name) }
    }

    private mutating func initializeAddresses(in domain: TrustDomainID) {
        if var restoredAddresses, restoredAddresses.domain == domain, restoredAddresses.range == ranges.own,
            restoredAddresses.address(of: configuration.workload) != nil
        {
            restoredAddresses.own = configuration.workload
            addresses = restoredAddresses
        } else {
            addresses = VirtualAddressTable(domain: domain, own: configuration.workload, range: ranges.own)
            persistVirtualAddressTable()
        }
        addresses?.alias = ranges.alias
        if let bytes = pools.restoredAddresses.take(), let saved = try? ForeignAddressTable(canonical: bytes)
        {
            addresses?.foreign = saved
        }
        assignInstanceAddress(in: domain)
    }

    // MARK: Announcing

    mutating func updateAndAnnounceOwnEndpoints(_ places: OwnReachableEndpoints) {
        let isElsewhere = !self.endpoints.addresses.isEmpty && self.endpoints.addresses != places.addresses
        self.endpoints = places
        registerWithNode()
        if isElsewhere { handleOwnAddressChange() }
    }

    /// Gives this instance's certificates and announcements to the host's node process. Also gives the node a signed message that
    /// withdraws the announcements (a tombstone), to publish if this sidecar dies.
    mutating func registerWithNode() {
        guard let credential, isNodeConnected, !isStopping else { return }
        announcedSequence += 1
        let tombstone = Tombstone(
            certificate: credential.certificate, incarnation: incarnation, sequence: announcedSequence
        ).signed(by: credential.signingKey)
        effects.append(
            .register(
                announcements: topicsToAnnounceOn.compactMap {
                    signedAnnouncement(onTopic: $0, signedBy: credential)
                },
                certificates: ([credential.certificate] + credential.chain).map(\.encoded),
                tombstone: tombstone))
        timers.set(.announcement, at: now.monotonic + Limits.announcementRenewal)
    }

    private var topicsToAnnounceOn: [String] {
        guard configuration.isNamed, !endpoints.all.isEmpty, !authorizer.isOwnCertificateRevoked, !isDraining
        else {
            return []
        }
        return
            (configuration.isServer && !isWithheld
            ? [TopicName.serviceTopic(for: configuration.workload)] : [])
            + (isReplica ? [TopicName.stateTopic(for: configuration.workload)] : [])
            + (announcesChannels
                ? [TopicName.channelsTopic(forNamespace: configuration.workload.namespace)] : [])
    }

    private mutating func signedAnnouncement(onTopic topic: String, signedBy credential: Credential)
        -> [UInt8]?
    {
        let left = now.wall.duration(until: credential.validUntil)
        guard left > .seconds(0) else { return nil }
        var announcement = Announcement(
            topic: TopicID(name: topic, key: credential.discoveryKey),
            certificate: credential.certificate, incarnation: incarnation, sequence: announcedSequence,
            timeToLive: min(Limits.announcementLife, left),
            endpoints: Array(endpoints.all.prefix(Limits.announcementEndpointsMaximum)),
            versions: Limits.wireVersions)
        announcement.markRelayEndpoints(endpoints.relays)
        if topic == TopicName.channelsTopic(forNamespace: configuration.workload.namespace) {
            announcement.setSubscriptionDigests(for: configuration.subscribes, key: credential.discoveryKey)
        }
        if topic == TopicName.serviceTopic(for: configuration.workload) {
            announcement.setInstanceAddressTag(statement?.tag)
            if isOfferedToPools { announcement.capabilities |= Announcement.acceptsOtherPools }
        }
        announcement.set(zone: endpoints.zone)
        // Shrink the announcement until it fits. Drop the host's zone first. Then, if the instance has an address of its own
        // (`tag`), drop endpoints from the end.
        while true {
            do { return try announcement.signed(by: credential.signingKey) } catch {
                if announcement.zone != nil {
                    announcement.set(zone: nil)
                } else if announcement.tag != nil, announcement.endpoints.count > 1 {
                    announcement.endpoints.removeLast()
                    announcement.markRelayEndpoints(endpoints.relays)
                } else {
                    log(.error, "cannot announce this instance: \(error)")
                    return nil
                }
            }
        }
    }

    /// Updates readiness. While unready, open flows continue, and new ones go elsewhere or are refused.
    mutating func setReadiness(_ isReady: Bool) {
        guard isWithheld == isReady, !isDraining else { return }
        isWithheld = !isReady
        registerWithNode()
        sendPortVerdictsToAllCallers()
    }

    // MARK: Shutdown

    mutating func stop() {
        guard !isStopping else { return }
        for name in callees.keys.sorted() {
            for query in callees[name]?.queries ?? [] {
                effects.append(.answer(query, .serverFailure))
            }
        }
        for id in flows.keys.sorted() { cutFlow(id, reason: .shutdown, notifyPeer: true) }
        emitRepeatedRefusalCounts()
        if !isDraining { withdrawAnnouncements() }
        isStopping = true
        for name in callees.keys.sorted() { refreshListeners(of: name) }
        for id in links.keys.sorted() { closeSession(id, .shutdown) }
        effects.append(.stopped)
    }

    mutating func withdrawAnnouncements() {
        guard let credential, isNodeConnected else { return }
        let tombstone = Tombstone(
            certificate: credential.certificate, incarnation: incarnation, sequence: announcedSequence
        ).signed(by: credential.signingKey)
        effects.append(.withdraw(tombstone: tombstone))
    }
}
