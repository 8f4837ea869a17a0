import Primitives

/// The limits on links between pools.
extension Limits {
    package static let poolLinksMaximum: Int = 128
    /// The maximum size of another pool's policy. A larger policy stops the flows with that pool.
    package static let poolPolicyBytesMaximum: Int = 256 << 10
    /// The maximum size of a policy file's result in a pool with links. The rest is left for revocations and locks.
    package static let linkedPolicyBytesMaximum: Int = poolPolicyBytesMaximum / 2
    /// The maximum number of changes of a pool's managers that a link follows. The pools must then be linked again.
    package static let poolStatementsMaximum: Int = 256
    /// The number of names in other pools for which one sidecar has addresses.
    package static let foreignNamesMaximum: Int = 191
    /// The maximum number of instances of one other pool that a node knows.
    package static let poolInstancesMaximum: Int = 1_024
    /// The maximum number of services that a host of another pool may subscribe to.
    package static let poolSubscriptionsMaximum: Int = 1_024
    /// The maximum numbers of a node's connections with all other pools, and with one of them.
    package static let foreignConnectionsMaximum: Int = 1_024
    package static let connectionsOfOnePoolMaximum: Int = 256
    /// The number of sessions that a sidecar keeps with the instances of a callee in another pool.
    package static let foreignCalleeSessionsMaximum: Int = 2
    /// The maximum number of a sidecar's sessions with other pools. The remaining sessions are reserved for its own pool.
    package static let foreignSessionsMaximum: Int = 768
}
