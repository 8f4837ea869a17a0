import Primitives

/// The limits of one sidecar's shell.
extension Limits {
    /// Lookups of the host's resolver at once. Each has a thread for as long as it lasts.
    static let resolutionsMaximum = 1024
    /// Bytes of one message of the launcher; the configuration is its largest part.
    package static let launcherMessageBytesMaximum = 131_072
    /// Blank sockets kept ready inside a namespace; refilled at half. A launch begins with the minimum.
    package static let blankSocketsMaximum = 48
    package static let blankSocketsMinimum = 6
    /// UDP associations of one sidecar, in both directions, and how long one lasts without a datagram.
    package static let associationsMaximum = 4096
    package static let associationIdle = MonotonicTime.Duration.seconds(300)
    /// Ports of a callee that answer one association beside the one that was asked.
    static let answeringPortsMaximum = 16
    /// Ports on which the workload's programs listen, as far as they are looked at.
    static let listenersMaximum = 1_024
    /// Different questions that wait for an answer. A lookup serves at most three, so the mesh's own names always have room.
    package static let nameQueriesMaximum = 4096
    /// Resolvers that wait for those answers, and their connections.
    package static let nameAskersMaximum = 16_384
    package static let nameConnectionsMaximum = 1024
    /// Records that wait for the disk.
    package static let recordQueueMaximum = 16_384
    /// Bytes of one records file.
    package static let recordFileBytesMaximum = 16 << 20
    /// Sessions of one sidecar, including unauthenticated ones.
    package static let linksMaximum = 1024
    /// The least time between two log lines about callers whose handshakes fail.
    static let handshakeWarningDuration = MonotonicTime.Duration.seconds(1)
    /// The sidecar's own small files.
    package static let smallFileBytesMaximum = 16 << 20
    /// Pairs of workloads that metrics name; more are counted as `other`.
    package static let metricSeriesMaximum = 256
    /// Instances of callees that have metrics of their own.
    package static let instanceSeriesMaximum = 128
}
