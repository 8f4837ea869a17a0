// The lifecycle of local instances: registration, renewal, withdrawal and exit.

import Identity
import Primitives
import SidecarProtocol

/// The reason why a registration is rejected.
enum RegistrationRefusal: Error, CustomStringConvertible {
    case noTrust
    case refused(AnnouncementStoreError)
    case tombstone(AnnouncementError)
    /// The parts of the registration disagree: its exit notice (tombstone) or an announcement belongs to another instance, or to
    /// another sidecar process of the instance.
    case inconsistent(String)
    case otherInstance(InstanceID)

    var description: String {
        switch self {
        case .noTrust: "this host has no trust domain yet; ask the issuer for a certificate first"
        case .refused(let refusal): "\(refusal)"
        case .tombstone(let error): "tombstone refused: \(error)"
        case .inconsistent(let what): what
        case .otherInstance(let instance): "this connection has already registered instance \(instance)"
        }
    }
}

extension TopicTable {
    /// Registers a workload instance on this host, and stores the announcements that describe it. Nothing is announced until the
    /// whole request has been validated.
    mutating func register(
        _ request: NodeRegistration, from client: ClientConnectionID, at now: Now, effects: inout [Effect]
    ) throws(RegistrationRefusal) {
        guard store != nil else { throw .noTrust }
        let own = registrations.first { $0.value.owner == client }
        let chain = try verifiedChain(of: request, known: own?.value.chain, at: now)
        let tombstone = try validateRegistration(request, chain, at: now)
        let instance = tombstone.instance
        let known = registrations[instance]
        if let own, own.key != instance { throw .otherInstance(own.key) }
        guard known != nil || registrations.count < capacity.registrations else {
            throw .refused(.full("registrations", limit: capacity.registrations))
        }
        let (topics, stored) = try storeAnnouncements(request.announcements, at: now)
        // Publish the exit notice (tombstone) that came with the previous registration. The notice withdraws announcements that
        // the instance has dropped, or that an earlier sidecar of the instance made.
        if let known, let former = known.tombstone,
            known.incarnation < tombstone.incarnation || !known.topics.isSubset(of: topics)
        {
            publishTombstone(former, chain: known.chain, at: now, effects: &effects)
        }
        registrations[instance] = InstanceRegistration(
            owner: client, incarnation: tombstone.incarnation, chain: chain, tombstone: request.tombstone,
            topics: topics, directory: request.instanceDirectory)
        departures[instance] = nil
        if known == nil { sendGuestInstanceListToHost(effects: &effects) }
        if known == nil || known?.owner != client {
            effects.append(
                .instanceCame(
                    instance, directory: request.instanceDirectory, launcher: request.launcherProcessID))
        }
        if known?.owner != client, !reachableEndpoints.isEmpty || !relays.isEmpty || zones.current != nil {
            effects.append(.send(client, .reachable(reachableEndpoints, relays: relays, zone: zones.current)))
        }
        if known?.owner != client, !detours.endpoints.isEmpty {
            effects.append(.send(client, detours.message))
        }
        if known?.owner != client { askSidecarsToReannounce([client], effects: &effects) }
        for (announcement, bytes) in stored {
            effects.append(.answers(client, announcement.topic, announcement.staticKey, of: instance))
            sendAnnouncementToSubscribers(announcement, bytes, except: client, effects: &effects)
            notifyNeighbours(of: announcement, except: nil, at: now, effects: &effects)
        }
    }

    /// Verifies and returns the registration's certificate chain. The chain is stored only if the instance has announcements,
    /// because the store needs chains only to verify and forward announcements.
    private mutating func verifiedChain(
        of request: NodeRegistration, known: AnnouncementStore.VerifiedCertificateChain?, at now: Now
    ) throws(RegistrationRefusal) -> AnnouncementStore.VerifiedCertificateChain {
        do throws(AnnouncementStoreError) {
            guard request.announcements.isEmpty else {
                return try store!.addCertificateChain(leaf: request.leaf, issuer: request.issuer, at: now)
            }
            if let known, known.leaf.encoded == request.leaf, known.isValid(at: now.wall) { return known }
            return try store!.verify(leaf: request.leaf, issuer: request.issuer, at: now)
        } catch { throw .refused(error) }
    }

    /// Stores announcements that have already been validated.
    ///
    /// - Returns: the topics of all announcements, and the new announcements, which must be relayed.
    private mutating func storeAnnouncements(
        _ announcements: [[UInt8]], at now: Now
    ) throws(RegistrationRefusal) -> (topics: Set<TopicID>, new: [(Announcement, [UInt8])]) {
        var topics: Set<TopicID> = []
        var new: [(Announcement, [UInt8])] = []
        for bytes in announcements {
            switch store!.verifyAndStoreAnnouncement(bytes, at: now) {
            case .stored(let announcement):
                new.append((announcement, bytes))
                topics.insert(announcement.topic)
            case .stale:
                if let announcement = try? Announcement(canonical: bytes) {
                    topics.insert(announcement.topic)
                }
            case .refused(let refusal): throw .refused(refusal)
            case .waits: throw .inconsistent("an announcement refers to a different certificate")
            }
        }
        return (topics, new)
    }

    /// Runs the checks that must pass before a registration's announcements are stored. Returns the registration's verified
    /// tombstone, the notice to publish when the sidecar exits.
    private func validateRegistration(
        _ request: NodeRegistration, _ chain: AnnouncementStore.VerifiedCertificateChain, at now: Now
    ) throws(RegistrationRefusal) -> Tombstone {
        let tombstone: Tombstone
        do {
            tombstone = try Tombstone(canonical: request.tombstone)
            try tombstone.verify(certificate: chain.leaf)
        } catch { throw .tombstone(error) }
        if let incarnation = registrations[tombstone.instance]?.incarnation,
            incarnation > tombstone.incarnation
        {
            throw .refused(.replaced(incarnation: incarnation))
        }
        if let memory = store?.memories[tombstone.instance] {
            guard tombstone.incarnation >= memory.incarnation else {
                throw .refused(.replaced(incarnation: memory.incarnation))
            }
            if let ended = memory.tombstone?.tombstone, ended.incarnation == tombstone.incarnation,
                ended.sequence >= tombstone.sequence
            {
                throw .refused(.buried(incarnation: ended.incarnation))
            }
        }
        for bytes in request.announcements {
            do {
                guard let (announcement, _) = try store?.verifyAnnouncement(bytes, at: now) else {
                    throw RegistrationRefusal.inconsistent(
                        "an announcement refers to a different certificate")
                }
                guard tombstone.cancels(announcement) else {
                    throw RegistrationRefusal.inconsistent("the tombstone doesn't cover an announcement")
                }
            } catch let refusal as RegistrationRefusal {
                throw refusal
            } catch let refusal as AnnouncementStoreError {
                throw .refused(refusal)
            } catch {
                throw .inconsistent("\(error)")
            }
        }
        return tombstone
    }

    /// Publishes the exit notice (tombstone) that an instance sends when it shuts down. The instance stays registered until its
    /// process exits.
    mutating func withdrawInstance(
        _ tombstone: [UInt8], from client: ClientConnectionID, at now: Now, effects: inout [Effect]
    ) {
        guard let (instance, registration) = registrations.first(where: { $0.value.owner == client }) else {
            effects.append(.send(client, .refused("nothing is registered on this connection")))
            return
        }
        guard publishTombstone(tombstone, chain: registration.chain, at: now, effects: &effects) else {
            effects.append(.send(client, .refused("the tombstone belongs to another instance")))
            return
        }
        registrations[instance]?.tombstone = nil
        registrations[instance]?.topics = []
    }

    mutating func handleProcessExit(_ client: ClientConnectionID, at now: Now, effects: inout [Effect]) {
        guard let (instance, registration) = registrations.first(where: { $0.value.owner == client }) else {
            return
        }
        registrations[instance] = nil
        sendGuestInstanceListToHost(effects: &effects)
        departures[instance] = ExitedInstance(
            directory: registration.directory, due: now.monotonic + Limits.instanceReturnDelay)
        guard let tombstone = registration.tombstone else { return }
        publishTombstone(tombstone, chain: registration.chain, at: now, effects: &effects)
        effects.append(
            .log(.info, "\(registration.chain.verified.identity) \(instance.bytes.prefix(8).hex) has exited"))
    }

    mutating func removeClient(_ client: ClientConnectionID) {
        guard let state = clients.removeValue(forKey: client) else { return }
        for topic in state.topics { removeSubscriber(client, from: topic) }
    }

    /// Stores, persists and sends a tombstone. Returns false if the tombstone is rejected, for example because it isn't the instance's.
    @discardableResult
    private mutating func publishTombstone(
        _ tombstone: [UInt8], chain: AnnouncementStore.VerifiedCertificateChain, at now: Now,
        effects: inout [Effect]
    ) -> Bool {
        do {
            guard let burial = try store?.applyTombstone(tombstone, chain: chain, at: now.monotonic) else {
                return true
            }
            let instance = burial.tombstone.instance
            if let memory = store?.memories[instance] {
                effects.append(.persist(ExitedInstanceRecord(instance, memory, at: now).encoded()))
            }
            sendTombstoneToSubscribers(burial, effects: &effects)
            notifyNeighbours(of: burial, except: nil, at: now, effects: &effects)
            return true
        } catch {
            effects.append(.log(.warning, "tombstone refused: \(error)"))
            return false
        }
    }
}
