import Primitives

/// The limits of the node and its issuer, and of their clients.
extension Limits {
    package static let registeredHostsMaximum = 256
    /// A local domain's root, which nobody renews.
    package static let localRootLifetime = MonotonicTime.Duration.seconds(20 * 365 * 86_400)
    /// Certificate chains from its node that a sidecar caches.
    package static let clientCertificatesMaximum = 1024
    /// Bytes queued for one client of the node; at this limit the client is disconnected.
    package static let nodeClientQueueBytesMaximum = 1 << 20
    /// Connections to the node at once, and to the issuer.
    package static let nodeClientsMaximum = 1024
    /// Topics that one client of the node subscribes to.
    package static let nodeSubscriptionsMaximum = 512
    package static let nodeAnnouncementsMaximum = 8192
    package static let nodeCertificatesMaximum = 8192
    /// Instances whose incarnations and tombstones a node remembers; past it, ended ones give way.
    package static let nodeInstancesMaximum = 8192
    /// Announcements that wait for their certificate, and how long each does.
    package static let nodeWaitingAnnouncementsMaximum = 256
    package static let nodeWaitingLife = MonotonicTime.Duration.seconds(30)
    /// The time that a replaced sidecar has to register again, before its instance's directory counts as abandoned.
    package static let instanceReturnDelay = MonotonicTime.Duration.seconds(3)
    /// The interval at which a node sweeps its memory for entries that nobody can hold any more.
    package static let nodeForgettingDuration = MonotonicTime.Duration.seconds(60)
    /// A node that nobody needs ends after this.
    package static let nodeIdleDelay = MonotonicTime.Duration.seconds(10)
    /// Descriptors that a node may have: several for each client, and files.
    package static let nodeOpenFiles = 16_384
    /// The time that a node has to shut down.
    package static let nodeEndMilliseconds = 1_000
    /// Failed starts of a node before a launch fails with the node's error.
    package static let nodeStartsMaximum = 2
    /// How long the first certificate is waited for: less than a launch waits for its sidecar.
    package static let firstCertificateTimeout = MonotonicTime.Duration.seconds(25)
    /// The timeout for a renewal, which is then retried.
    package static let certificateTimeout = MonotonicTime.Duration.seconds(10)
    /// The delay before a sidecar that finds no node has one started; doubled each time. It differs between a waiting
    /// launch and a running program, where all sidecars of a host may lose the node at once.
    package static let nodeRequestDelay = MonotonicTime.Duration.milliseconds(100)
    package static let nodeRequestDelayMaximum = MonotonicTime.Duration.seconds(1)
    package static let nodeRequestSpread = MonotonicTime.Duration.seconds(1)
    package static let nodeRequestSpreadMaximum = MonotonicTime.Duration.seconds(30)
    /// The file that a node leaves on the disk for the next one.
    package static let nodeMemoryBytesMaximum = 32 << 20
    /// Bytes appended to that file before it may be rewritten without its expired entries.
    package static let nodeMemoryBytesAdded = 1 << 20
    /// Live instances that an issuer knows of, and rights that launchers gave to other users.
    package static let issuerInstancesMaximum = 8192
    package static let issuerGrantsMaximum = 8192
    package static let issuerRightsBytesMaximum = 16 << 20
    /// A line of the issuer's in its node's log.
    package static let logLineBytesMaximum = 2048

    // MARK: Between nodes

    /// A sealed record: the longest message, a chain of two certificates, has room.
    package static let nodeRecordBytesMaximum = 4_096
    /// Records that a neighbour may send at once, and each second after those.
    package static let nodeRecordsBurst = 32_768
    package static let nodeRecordsPerSecond: UInt64 = 1_024
    /// Seeds of one node.
    package static let nodeSeedsMaximum = 64
    /// Connections to other nodes: established, and accepted ones that aren't yet.
    package static let neighboursMaximum = 128
    package static let neighbourHandshakesMaximum = 64
    /// Bytes queued for one neighbour: all that a node holds, once.
    package static let neighbourQueueBytesMaximum = 32 << 20
    /// The delay between attempts to reach a seed; doubled each time.
    package static let seedDelayMinimum = MonotonicTime.Duration.milliseconds(100)
    package static let seedDelayMaximum = MonotonicTime.Duration.seconds(10)
    /// A connection that ends sooner was refused.
    package static let seedMeetingMinimum = MonotonicTime.Duration.seconds(1)

    /// Up to this many hosts are fully connected; in a larger domain each has a few neighbours.
    package static let hostsAllConnected = 20

    package static let policySettlesMaximum = 8

    // MARK: Guests

    /// The guests that may be connected to one host. Further guests go to other hosts.
    package static let hostGuestsMaximum: Int = 1_024
    /// The instances that one guest may announce at the same time.
    package static let guestInstancesMaximum: Int = 64
    /// Keepalives are most of an idle guest's traffic, so they are rarer than between hosts.
    package static let guestPingInterval: MonotonicTime.Duration = .seconds(35)
}

/// The node's limits on what it holds, as one value, so that tests reach them sooner.
package struct NodeCapacity: Hashable, Sendable {
    package var registrations = Limits.nodeClientsMaximum
    package var subscriptions = Limits.nodeSubscriptionsMaximum
    package var announcements = Limits.nodeAnnouncementsMaximum
    package var certificates = Limits.nodeCertificatesMaximum
    package var instances = Limits.nodeInstancesMaximum
    package var waiting = Limits.nodeWaitingAnnouncementsMaximum
    package var guests: Int = Limits.hostGuestsMaximum

    package init() {}
}
