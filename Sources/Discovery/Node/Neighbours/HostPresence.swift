// Where other hosts reach this one, as its addresses come and go, and the announcement that says so.

import Identity
import NIOCore
import NodeLogic
import Primitives
import SidecarProtocol
import SystemIO
import Transport

/// On one event loop.
final class HostPresence {
    /// The best first; empty where nobody can.
    private(set) var endpoints: [Endpoint] = []
    private let eventLoop: any EventLoop
    private let tell: (TopicTable.Input) -> Void
    private let announceOnLAN: () -> Void
    private let looked: () -> Void
    private let operatingKeyIDs: () -> [[UInt8]]
    /// The ids of the keys by which this host may operate the domain, as last announced.
    private var keyIDs: [[UInt8]] = []
    private var credential: Credential?
    private var sequence: UInt64 = 0
    private var announced: MonotonicTime?
    private var timer: Scheduled<Void>?
    /// The topics that this host's sidecars listen to.
    private var topics = HostTopics()
    /// Hosts that it misses, as `KnownHost.missedKey` has them.
    private var missed: [UInt8] = []
    private var topicWords = TokenBucket(burst: Limits.topicWordsBurst, perSecond: Limits.topicWordsPerSecond)
    private var topicTimer: Scheduled<Void>?

    /// - Parameters:
    ///   - announceOnLAN: hosts nearby are to hear of the last announcement, too.
    ///   - looked: called after each look at the host's addresses.
    ///   - operatingKeyIDs: as `OperatingKeys` has them now.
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

    func use(_ credential: Credential) {
        self.credential = credential
        announced = nil
        announceIfDue()
    }

    /// - Parameters:
    ///   - listening: as the node's sockets are bound.
    ///   - advertised: instead of the host's own addresses; empty: those.
    func look(_ listening: @escaping () -> [Endpoint], _ advertised: [Endpoint]) {
        timer?.cancel()
        let found = listening()
        let reached =
            found.isEmpty
            ? [] : advertised.isEmpty ? found.flatMap { HostAddresses.reached(at: $0) } : advertised
        let endpoints = Array(reached.filter { !$0.address.isLoopback }.prefix(Limits.hostEndpointsMaximum))
        if endpoints != self.endpoints {
            self.endpoints = endpoints
            announced = nil
            tell(.reachable(endpoints))
        }
        lookAtKeys()
        looked()
        timer = eventLoop.assumeIsolated().scheduleTask(
            in: .nanoseconds(Int64(Limits.addressCheckInterval.nanoseconds))
        ) { self.look(listening, advertised) }
    }

    /// A manager that removes another one keeps the keys that hosts have announced.
    func lookAtKeys() {
        let keyIDs = operatingKeyIDs()
        if keyIDs != self.keyIDs {
            self.keyIDs = keyIDs
            announced = nil
        }
        announceIfDue()
    }

    private func announceIfDue() {
        let now = MonotonicTime.current()
        guard credential != nil, announced.map({ now - $0 >= Limits.announcementRenewal }) ?? true else {
            return
        }
        announced = now
        // By now all hosts have heard of the missed ones.
        missed = []
        announce()
        if !endpoints.isEmpty { announceOnLAN() }
    }

    /// Sidecars listen to other topics than before.
    func listen(to topics: HostTopics) {
        self.topics = topics
        announceSoon()
    }

    func miss(_ hosts: [UInt8]) {
        missed = hosts
        announceSoon()
    }

    /// Coalesces frequent changes: only the latest state is announced.
    private func announceSoon() {
        guard topicTimer == nil else { return }
        if topicWords.take(at: MonotonicTime.current()) { return announce() }
        topicTimer = eventLoop.assumeIsolated().scheduleTask(in: .milliseconds(250)) {
            self.topicTimer = nil
            self.announceSoon()
        }
    }

    private func announce() {
        guard let credential, let issuer = credential.chain.first else { return }
        sequence += 1
        var announcement = Announcement(
            topic: TopicID(name: TopicName.hosts, key: credential.discoveryKey),
            certificate: credential.certificate, incarnation: 1, sequence: sequence,
            timeToLive: Limits.announcementLife, endpoints: endpoints.isEmpty ? [.nowhere] : endpoints,
            versions: Preamble.versions)
        announcement.extensions[KnownHost.versionKey] = Array(Release.version.utf8)
        announcement.extensions[KnownHost.sealsKey] = [1]
        announcement.capabilities =
            Announcement.acceptsGuests | Announcement.enforcesRequestRules | Announcement.readsWideSyntax
            | Announcement.sharesGuestTokens
        announcement.extensions[HostTopics.key] = topics.bytes
        announcement.extensions[KnownHost.missedKey] = missed.isEmpty ? nil : missed
        announcement.extensions[KnownHost.operatingKey] = keyIDs.isEmpty ? nil : keyIDs.flatMap { $0 }
        var bytes = try? announcement.signed(by: credential.signingKey)
        // A long domain's name leaves no room for all: without its topics this host listens to everything.
        for key in [KnownHost.missedKey, HostTopics.key, KnownHost.operatingKey] where bytes == nil {
            announcement.extensions[key] = nil
            bytes = try? announcement.signed(by: credential.signingKey)
        }
        guard let bytes else { return }
        tell(.announceHost(bytes, CertificateChain(leaf: credential.certificate, issuer: issuer)))
    }
}

extension Limits {
    static let hostEndpointsMaximum = 3
    /// Between looks at the host's own addresses.
    static let addressCheckInterval = MonotonicTime.Duration.seconds(3)
    /// Announcements besides those that only renew one: at once, and each second after those.
    static let topicWordsBurst = 16
    static let topicWordsPerSecond: UInt64 = 4
}
