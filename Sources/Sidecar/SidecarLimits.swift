import Primitives

/// The resource limits of the sidecar's I/O layer.
extension Limits {
    /// The maximum number of concurrent lookups by the host's resolver. Each occupies a thread.
    static let resolutionsMaximum = 1024
    /// The maximum size of a message from the launcher. The configuration is its largest part.
    package static let launcherMessageBytesMaximum = 131_072
    /// The maximum size of each pool of unbound sockets; there is one pool per socket kind. A pool of ordinary TCP or UDP sockets
    /// starts with `blankSocketsMinimum` sockets, and is refilled when half empty.
    package static let blankSocketsMaximum = 48
    package static let blankSocketsMinimum = 6
    /// The maximum number of UDP associations per sidecar, in both directions. The port proxy may have as many again.
    /// `associationIdle` is their idle timeout.
    package static let associationsMaximum = 4096
    package static let associationIdle = MonotonicTime.Duration.seconds(300)
    /// The maximum number of ports, besides the destination port, from which the called workload may reply on one UDP association.
    static let answeringPortsMaximum = 16
    /// The maximum number of the workload's listening sockets that are examined.
    static let listenersMaximum = 1_024
    /// The maximum number of distinct pending DNS queries. At most three queries wait for each lookup by the host's resolver.
    /// Queries for outside names therefore can't use up this limit, and leave room for queries about mesh names.
    package static let nameQueriesMaximum = 4096
    /// The maximum number of clients waiting for DNS answers. `nameConnectionsMaximum` limits the DNS clients' TCP connections.
    package static let nameAskersMaximum = 16_384
    package static let nameConnectionsMaximum = 1024
    /// The maximum number of flow records queued for writing to disk.
    package static let recordQueueMaximum = 16_384
    /// The default size at which a flow record file is rotated. A sidecar derives the size from its retention limit instead.
    package static let recordFileBytesMaximum = 16 << 20
    /// The number of peer sessions, including unauthenticated ones, at which a sidecar refuses further incoming sessions.
    package static let linksMaximum = 1024
    /// The minimum interval between log messages about peers' failed handshakes.
    static let handshakeWarningDuration = MonotonicTime.Duration.seconds(1)
    /// The size limit when the sidecar reads small files, such as its own saved state.
    package static let smallFileBytesMaximum = 16 << 20
    /// The maximum number of separate metric series for flows, and likewise for HTTP requests. Further series are counted as `other`.
    package static let metricSeriesMaximum = 256
    /// The maximum number of callee instances that have their own metrics.
    package static let instanceSeriesMaximum = 128
}
