import Primitives

/// The limits of the node and its issuer, and of their clients.
extension Limits {
    package static let registeredHostsMaximum = 256
    /// The lifetime of a local domain's root certificate, which is never renewed.
    package static let localRootLifetime = MonotonicTime.Duration.seconds(20 * 365 * 86_400)
    /// The maximum number of certificate chains that a sidecar caches. The sidecar receives the chains from its host's node process.
    package static let clientCertificatesMaximum = 1024
    /// The maximum number of bytes queued for one client of the node. At this limit, the client is disconnected.
    package static let nodeClientQueueBytesMaximum = 1 << 20
    /// The maximum number of concurrent client connections to the node, and likewise to the issuer.
    package static let nodeClientsMaximum = 1024
    /// The maximum number of topics that one client of the node subscribes to.
    package static let nodeSubscriptionsMaximum = 512
    package static let nodeAnnouncementsMaximum = 8192
    package static let nodeCertificatesMaximum = 8192
    /// The maximum number of instances that a node remembers. For each instance, the node stores the number of its current
    /// sidecar and the notice of the instance's end. Above this limit, terminated instances are evicted.
    package static let nodeInstancesMaximum = 8192
    /// An announcement can arrive before the certificate that verifies it. These limits are the maximum number of such
    /// announcements that a node holds, and how long it holds each.
    package static let nodeWaitingAnnouncementsMaximum = 256
    package static let nodeWaitingLife = MonotonicTime.Duration.seconds(30)
    /// How long the node waits for an instance to register again after the instance's sidecar has exited. After this time, the
    /// instance's directory counts as abandoned.
    package static let instanceReturnDelay = MonotonicTime.Duration.seconds(3)
    /// The interval at which a node discards the records of instances whose announcements have expired on all hosts.
    package static let nodeForgettingDuration = MonotonicTime.Duration.seconds(60)
    /// The idle time after which a node that is no longer needed exits.
    package static let nodeIdleDelay = MonotonicTime.Duration.seconds(10)
    /// The file descriptor limit that a node asks for, which allows several descriptors per client, plus files.
    package static let nodeOpenFiles = 16_384
    /// How long a command waits for a node to shut down.
    package static let nodeEndMilliseconds = 1_000
    /// The number of failed attempts to start a node after which a launch fails with the node's error.
    package static let nodeStartsMaximum = 2
    /// The timeout for a sidecar's first certificate. It is shorter than the time that a launch waits for its sidecar.
    package static let firstCertificateTimeout = MonotonicTime.Duration.seconds(25)
    /// The timeout for a certificate renewal, which is then retried.
    package static let certificateTimeout = MonotonicTime.Duration.seconds(10)
    /// How long a sidecar that finds no node waits before it asks for one to be started. The delay doubles each time. The sidecar
    /// of a running program waits a random time within `nodeRequestSpread` instead, because all sidecars of a host may lose their
    /// node at once.
    package static let nodeRequestDelay = MonotonicTime.Duration.milliseconds(100)
    package static let nodeRequestDelayMaximum = MonotonicTime.Duration.seconds(1)
    package static let nodeRequestSpread = MonotonicTime.Duration.seconds(1)
    package static let nodeRequestSpreadMaximum = MonotonicTime.Duration.seconds(30)
    /// The maximum size of the state file that a node saves for its successor.
    package static let nodeMemoryBytesMaximum = 32 << 20
    /// The node's state file is compacted again once it exceeds twice its compacted size plus this many bytes.
    package static let nodeMemoryBytesAdded = 1 << 20
    /// The maximum numbers of live instances and of grants that a host's issuer tracks. With a grant, a launcher that runs as
    /// root lets another user request a workload's certificates.
    package static let issuerInstancesMaximum = 8192
    package static let issuerGrantsMaximum = 8192
    package static let issuerRightsBytesMaximum = 16 << 20
    /// The maximum length of a line that the issuer writes to its node's log.
    package static let logLineBytesMaximum = 2048

    // MARK: Between nodes

    /// The maximum size of an encrypted record between nodes. A record has room for a chain of two certificates.
    package static let nodeRecordBytesMaximum = 4_096
    /// The rate limit for the encrypted messages from a neighbouring node: the burst size, and the sustained number per second.
    package static let nodeRecordsBurst = 32_768
    package static let nodeRecordsPerSecond: UInt64 = 1_024
    /// The maximum number of seed addresses of one node.
    package static let nodeSeedsMaximum = 64
    /// `neighboursMaximum` limits the established connections to other nodes. `neighbourHandshakesMaximum` limits the accepted
    /// connections that are still in their handshake.
    package static let neighboursMaximum = 128
    package static let neighbourHandshakesMaximum = 64
    /// The maximum number of bytes queued for one neighbour. The queue has room for one copy of everything that a node stores.
    package static let neighbourQueueBytesMaximum = 32 << 20
    /// The delay between attempts to reach a seed; doubled each time.
    package static let seedDelayMinimum = MonotonicTime.Duration.milliseconds(100)
    package static let seedDelayMaximum = MonotonicTime.Duration.seconds(10)
    /// How long a connection to another node must last to count as successful. A connection that closes sooner counts as refused.
    package static let seedMeetingMinimum = MonotonicTime.Duration.seconds(1)

    /// Up to this many hosts are fully connected; in a larger domain each has a few neighbours.
    package static let hostsAllConnected = 20

    package static let policySettlesMaximum = 8

    // MARK: Guests

    /// The maximum number of guests (containers that joined without being hosts) that connect to one host. Further guests connect
    /// to other hosts.
    package static let hostGuestsMaximum: Int = 1_024
    /// The maximum number of instances that one guest (a container that joined without being a host) may announce at the same time.
    package static let guestInstancesMaximum: Int = 64
    /// The keepalive interval for containers that joined without being hosts. The interval is longer than between hosts, because
    /// keepalives are most of such a container's traffic while it is idle.
    package static let guestPingInterval: MonotonicTime.Duration = .seconds(35)
}

/// The node's storage limits, grouped in one value so that tests can lower them.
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
