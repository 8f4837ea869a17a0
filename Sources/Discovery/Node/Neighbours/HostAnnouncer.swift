// Tracks the endpoints at which other hosts can reach this one as its addresses change, and announces them.

import Identity
import NIOCore
import NodeLogic
import Primitives
import SidecarProtocol
import SystemIO
import Transport

/// Publishes this host's announcement. Must be used on one event loop.
final class HostAnnouncer {
    /// The endpoints at which other hosts can reach this one, in order of preference. Empty if there are none.
    private(set) var endpoints: [Endpoint] = []
    private let eventLoop: any EventLoop
    private let tell: (TopicTable.Input) -> Void
    private let announceOnLAN: () -> Void
    private let looked: () -> Void
    private let operatingKeyIDs: () -> [[UInt8]]
    /// The IDs of this host's keys for deploying workloads and for signing policies, as last announced.
    private var keyIDs: [[UInt8]] = []
    private var credential: Credential?
    private var sequence: UInt64 = 0
    private var announced: MonotonicTime?
    private var timer: Scheduled<Void>?
    /// The discovery topics, such as `svc/NAMESPACE/NAME`, whose announcements this host wants to receive, for example for its
    /// sidecars.
    private var topics = TopicBloomFilter()
    /// The hosts that this host reports as missing, encoded by concatenating the ID of each host's latest announcement. See
    /// `KnownHost.missedKey`.
    private var missed: [UInt8] = []
    private var topicWords = TokenBucket(burst: Limits.topicWordsBurst, perSecond: Limits.topicWordsPerSecond)
    private var topicTimer: Scheduled<Void>?

    /// Creates an announcer, which announces nothing until `setCredential` is called.
    ///
    /// - Parameters:
    ///   - announceOnLAN: multicasts the latest announcement on the local network.
    ///   - looked: called after each check of the host's addresses.
    ///   - operatingKeyIDs: returns the current key IDs from `OperatorKeyStore`.
    init(
        on eventLoop: any EventLoop, tell: @escaping (TopicTable.Input) -> Void,
        announceOnLAN: @escaping () -> Void, looked: @escaping () -> Void,
        operatingKeyIDs: @escaping () -> [[UInt8]]
    ) {
        self.operatingKeyIDs = operatingKeyIDs
        self.announceOnLAN = announceOnLAN
        self.looked = looked
        self.eventLoop = eventLoop
        self.tell = tell
    }

    func setCredential(_ credential: Credential) {
        self.credential = credential
        announced = nil
        renewAnnouncementIfDue()
    }

    /// Checks the host's addresses now and periodically, and announces any change.
    ///
    /// - Parameters:
    ///   - listening: returns the endpoints to which the node's sockets are bound.
    ///   - advertised: the endpoints to announce instead of the host's own addresses, unless empty.
    func monitorAddresses(listening: @escaping () -> [Endpoint], advertised: [Endpoint]) {
        timer?.cancel()
        let found = listening()
        let reached =
            found.isEmpty
            ? []
            : advertised.isEmpty
                ? found.flatMap { HostAddresses.reachableEndpoints(ofListenerAt: $0) } : advertised
        let endpoints = Array(reached.filter { !$0.address.isLoopback }.prefix(Limits.hostEndpointsMaximum))
        if endpoints != self.endpoints {
            self.endpoints = endpoints
            announced = nil
            tell(.reachable(endpoints))
        }
        announceIfKeysChangedOrRenewalDue()
        looked()
        timer = eventLoop.assumeIsolated().scheduleTask(
            in: .nanoseconds(Int64(Limits.addressCheckInterval.nanoseconds))
        ) { self.monitorAddresses(listening: listening, advertised: advertised) }
    }

    /// Announces the host again if the announcement is due for renewal, or if the host's keys for deploying and for signing
    /// policies have changed. Announcing these keys keeps them valid when a manager is removed from the domain.
    func announceIfKeysChangedOrRenewalDue() {
        let keyIDs = operatingKeyIDs()
        if keyIDs != self.keyIDs {
            self.keyIDs = keyIDs
            announced = nil
        }
        renewAnnouncementIfDue()
    }

    private func renewAnnouncementIfDue() {
        let now = MonotonicTime.current()
        guard credential != nil, announced.map({ now - $0 >= Limits.announcementRenewal }) ?? true else {
            return
        }
        announced = now
        // Stop reporting hosts as missing. Such a report lasts only until this host renews its announcement.
        missed = []
        publishHostAnnouncement()
        if !endpoints.isEmpty { announceOnLAN() }
    }

    /// Announces the topics to which this host subscribes, for example after they have changed.
    func announceSubscriptions(_ topics: TopicBloomFilter) {
        self.topics = topics
        announceWithRateLimit()
    }

    func announceMissingHosts(announcementIDs hosts: [UInt8]) {
        missed = hosts
        announceWithRateLimit()
    }

    /// Announces the host now, or later if the rate limit is exceeded. A delayed announcement carries only the latest state.
    private func announceWithRateLimit() {
        guard topicTimer == nil else { return }
        if topicWords.tryTakeToken(at: MonotonicTime.current()) { return publishHostAnnouncement() }
        topicTimer = eventLoop.assumeIsolated().scheduleTask(in: .milliseconds(250)) {
            self.topicTimer = nil
            self.announceWithRateLimit()
        }
    }

    private func publishHostAnnouncement() {
        guard let credential, let issuer = credential.chain.first else { return }
        sequence += 1
        var announcement = Announcement(
            topic: TopicID(name: TopicName.hosts, key: credential.discoveryKey),
            certificate: credential.certificate, incarnation: 1, sequence: sequence,
            timeToLive: Limits.announcementLife, endpoints: endpoints.isEmpty ? [.nowhere] : endpoints,
            versions: HandshakePreamble.versions)
        announcement.extensions[KnownHost.versionKey] = Array(MeshRelease.version.utf8)
        announcement.extensions[KnownHost.sealsKey] = [1]
        announcement.capabilities =
            Announcement.acceptsGuests | Announcement.enforcesRequestRules | Announcement.readsWideSyntax
            | Announcement.sharesGuestTokens | Announcement.supportsPools
        announcement.extensions[TopicBloomFilter.key] = topics.bytes
        announcement.extensions[KnownHost.missedKey] = missed.isEmpty ? nil : missed
        announcement.extensions[KnownHost.operatingKey] = keyIDs.isEmpty ? nil : keyIDs.flatMap { $0 }
        var bytes = try? announcement.signed(by: credential.signingKey)
        // Drop optional extensions until the announcement fits, because a long domain name may leave too little room. If the list
        // of subscribed topics is dropped, other hosts send this host the announcements of all topics.
        for key in [KnownHost.missedKey, TopicBloomFilter.key, KnownHost.operatingKey] where bytes == nil {
            announcement.extensions[key] = nil
            bytes = try? announcement.signed(by: credential.signingKey)
        }
        guard let bytes else { return }
        tell(.announceHost(bytes, CertificateChain(leaf: credential.certificate, issuer: issuer)))
    }
}

extension Limits {
    static let hostEndpointsMaximum = 3
    /// The interval at which the host's own addresses are checked.
    static let addressCheckInterval = MonotonicTime.Duration.seconds(3)
    /// The rate limit on announcements of changed subscriptions or missing hosts: the burst size, and the rate per second.
    static let topicWordsBurst = 16
    static let topicWordsPerSecond: UInt64 = 4
}
