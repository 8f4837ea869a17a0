// Host discovery. Hosts announce themselves on a dedicated topic, as workloads do on theirs, so every node learns of every host,
// directly or through intermediate nodes.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension TopicTable {
    /// Announces this host, replacing its previous announcement.
    mutating func announceHost(
        _ bytes: [UInt8], _ chain: CertificateChain, at now: Now, effects: inout [Effect]
    ) {
        guard !chain.issuer.isGuest else { return updateGuestAnnouncement(bytes, at: now, effects: &effects) }
        do throws(AnnouncementStoreError) {
            _ = try store?.addCertificateChain(
                leaf: chain.leaf.encoded, issuer: chain.issuer.encoded, at: now)
        } catch {
            return effects.append(.log(.warning, "this host can't announce itself: \(error)"))
        }
        guard case .stored(let announcement)? = store?.verifyAndStoreAnnouncement(bytes, at: now) else {
            return
        }
        ownHost = announcement.identity
        let topics = TopicBloomFilter(of: announcement)
        listening.said = topics
        updates.listened = updates.listened.union(topics)
        recordAnnouncedHost(announcement, at: now, effects: &effects)
        updateAnnouncedSubscriptions(at: now.monotonic, effects: &effects)
        notifyNeighbours(of: announcement, except: nil, at: now, effects: &effects)
    }

    /// Stores and forwards a LAN announcement if its signatures are valid. Invalid ones aren't logged, because unauthenticated
    /// peers can send them.
    mutating func handleLANAnnouncement(
        _ lanAnnouncement: LANAnnouncement, at now: Now, effects: inout [Effect]
    ) {
        guard
            (try? store?.addCertificateChain(
                leaf: lanAnnouncement.leaf, issuer: lanAnnouncement.issuer, at: now))
                != nil,
            case .stored(let announcement)? = store?.verifyAndStoreAnnouncement(
                lanAnnouncement.announcement, at: now)
        else { return }
        recordAnnouncedHost(announcement, at: now, effects: &effects)
        notifyNeighbours(of: announcement, except: nil, at: now, effects: &effects)
    }

    /// Updates the known hosts from a newly stored announcement. Does nothing for a workload's announcement.
    mutating func recordAnnouncedHost(_ announcement: Announcement, at now: Now, effects: inout [Effect]) {
        guard case .host(let name) = announcement.identity.subject,
            let chain = store?.certificateChain(leafHash: announcement.certificateHash)
        else { return }
        let wasLost: Bool = lostHosts.remove(name) != nil
        processMissingHostReports(from: name, in: announcement, at: now, effects: &effects)
        adaptGossipModeToHostCount(at: now.monotonic)
        let version = String(decoding: announcement.extensions[KnownHost.versionKey] ?? [], as: UTF8.self)
        var host = KnownHost(
            name: name, issuerKeyID: chain.issuer.signingKey.keyID,
            endpoints: announcement.endpoints.filter { $0 != .nowhere },
            version: String(version.prefix(Limits.versionBytesMaximum / 4)), at: now.wall)
        host.keyIDs = KnownHost.splitKeyIDs(announcement.extensions[KnownHost.operatingKey] ?? [])
        host.names = chain.issuer.contents.names
        host.readsSealedOrders = announcement.extensions[KnownHost.sealsKey] != nil
        host.acceptsGuests = announcement.capabilities & Announcement.acceptsGuests != 0
        host.enforcesRequestRules = announcement.capabilities & Announcement.enforcesRequestRules != 0
        host.readsWideSyntax = announcement.capabilities & Announcement.readsWideSyntax != 0
        host.sharesGuestTokens = announcement.capabilities & Announcement.sharesGuestTokens != 0
        host.supportsPools = announcement.capabilities & Announcement.supportsPools != 0
        if !hostHasAnnouncedNewerCertificate(than: chain), addOrUpdateKnownHost(host, effects: &effects) {
            notifyGuests(of: announcement, except: nil, at: now, effects: &effects)
        }
        if let entry = store?.entry(announcement.instance, on: announcement.topic),
            wasLost || !entry.isRenewal
        {
            offerHostToPools(entry, effects: &effects)
            chooseTrustCarriers(at: now, effects: &effects)
        }
        guard announcement.identity != ownHost, !isGuest else { return }
        handleHostSubscriptions(ofHost: name, in: announcement, at: now, effects: &effects)
        updateAnnouncedSubscriptions(at: now.monotonic, effects: &effects)
    }

    /// Returns whether the host that `chain` identifies has also announced itself with a later certificate. This happens because
    /// other hosts may still relay an announcement from before a node's restart, with an outdated release and addresses.
    private func hostHasAnnouncedNewerCertificate(than chain: AnnouncementStore.VerifiedCertificateChain)
        -> Bool
    {
        (store?.hostAnnouncements ?? []).contains { entry in
            guard entry.announcement.identity.subject == chain.leaf.contents.subject,
                let other = store?.certificateChain(leafHash: entry.announcement.certificateHash)
            else { return false }
            return other.issuer.signingKey == chain.issuer.signingKey
                && other.leaf.contents.notBefore > chain.leaf.contents.notBefore
        }
    }

    /// Records that a connection to a host's node has opened or closed.
    mutating func recordHostConnectionChange(
        _ name: String, issuerKeyID: [UInt8], isConnected isLinked: Bool, at now: Now, effects: inout [Effect]
    ) {
        linkedHosts[name, default: 0] += isLinked ? 1 : -1
        if linkedHosts[name] ?? 0 <= 0 { linkedHosts[name] = nil }
        if linkedHosts[name] != nil {
            lostHosts.remove(name)
        } else if !isGuest {
            // Mark the disconnected host as lost only in a small domain. In a large domain, healthy hosts also disconnect from
            // each other.
            if !isLargeDomain { lostHosts.insert(name) }
            scheduleHostProbe(name, at: now.monotonic)
        }
        addOrUpdateKnownHost(KnownHost(name: name, issuerKeyID: issuerKeyID, at: now.wall), effects: &effects)
        // Persist the known hosts on disconnection, so that the time at which this host was last seen survives a restart.
        if !isLinked { persistKnownHosts(effects: &effects) }
        chooseTrustCarriers(at: now, effects: &effects)
    }

    /// Adds `host` to the known hosts or updates its entry, unless the host's certificate authority (issuer) is revoked. Returns
    /// whether the host was added, or its entry has changed in more than the last-seen time.
    @discardableResult
    private mutating func addOrUpdateKnownHost(_ host: KnownHost, effects: inout [Effect]) -> Bool {
        guard !revokedIssuers.contains(host.issuerKeyID), knownHosts?.recordHostSeen(host) == true else {
            return false
        }
        persistKnownHosts(effects: &effects)
        return true
    }

    private func persistKnownHosts(effects: inout [Effect]) {
        guard let knownHosts else { return }
        effects.append(.persistHosts(knownHosts.encoded()))
    }

    /// Restores the hosts that an earlier node saved, unless they are another domain's.
    mutating func restoreHosts(_ bytes: [UInt8]) {
        guard let saved = try? KnownHosts(canonical: bytes), saved.domain == knownHosts?.domain else {
            return
        }
        for host in saved.hosts.values { _ = knownHosts?.recordHostSeen(host) }
    }

    /// The known hosts, for `mesh hosts` and for dialling those that aren't connected.
    package func knownHostsWithPresence(at now: Now) -> [KnownHost] {
        var announced: Set<String> = []
        for entry in store?.hostAnnouncements ?? [] where now.monotonic < entry.expires {
            if case .host(let name) = entry.announcement.identity.subject { announced.insert(name) }
        }
        announced.subtract(lostHosts)
        return (knownHosts?.hosts.values.sorted { $0.name < $1.name } ?? []).map { host in
            var host = host
            host.isOwn = ownHost?.subject == .host(host.name)
            host.isHere = host.isOwn || announced.contains(host.name) || linkedHosts[host.name] != nil
            if host.isHere { host.lastSeen = max(host.lastSeen, now.wall) }
            return host
        }
    }

    // MARK: Removed hosts

    /// The key ids that the current policy revokes, such as those of hosts' certificate authorities (issuers). A host with a
    /// revoked issuer isn't accepted as a gossip neighbour.
    package var revokedIssuers: Set<[UInt8]> {
        signedPolicies.revokedKeyIDs
    }

    mutating func forgetRevokedHosts(effects: inout [Effect]) {
        let revoked = revokedIssuers
        guard knownHosts?.removeHosts(issuers: revoked) == true else { return }
        persistKnownHosts(effects: &effects)
    }

    // MARK: Endpoints shared by this host's sidecars

    /// Records the node's endpoints, through which peers reach this host's sidecars. If the endpoints have changed, notifies the
    /// sidecars.
    mutating func setReachableEndpoints(
        _ endpoints: [Endpoint], _ now: MonotonicTime, effects: inout [Effect]
    ) {
        guard endpoints != reachableEndpoints else { return }
        if !reachableEndpoints.allSatisfy(endpoints.contains) {
            guests.delayTombstonesAfterLosingIPAddress(at: now)
        }
        reachableEndpoints = endpoints
        sendReachableEndpoints(effects: &effects)
    }

    func sendReachableEndpoints(effects: inout [Effect]) {
        for client in registeredClients {
            effects.append(.send(client, .reachable(reachableEndpoints, relays: relays, zone: zones.current)))
        }
    }

    // MARK: This host's zone

    /// The sources of this host's zone. The config file takes precedence over the host's labels.
    struct HostZoneSettings: Sendable {
        var configured: Zone?
        var labelled: Zone?

        var current: Zone? { configured ?? labelled }
    }

    mutating func applyZoneSettings(_ zones: HostZoneSettings, effects: inout [Effect]) {
        let former = self.zones
        self.zones = zones
        if zones.labelled != former.labelled { effects.append(.persistZone(zones.labelled)) }
        if zones.current != former.current { sendReachableEndpoints(effects: &effects) }
    }
}

extension KnownHost {
    /// The keys of a host announcement's extensions.
    package static let versionKey = "version"
    package static let operatingKey = "operates"
    package static let sealsKey = "seals"
}

extension Endpoint {
    /// The placeholder endpoint, with the address 0.0.0.0, that a host announces if it accepts connections nowhere.
    package static let nowhere = Endpoint(IPAddress(v4: 0), JoinToken.Address.usualPort)
}
