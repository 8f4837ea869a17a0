import Primitives

/// A host of the trust domain, as the local node has verified it.
package struct KnownHost: Hashable, Sendable {
    package var name: String
    /// The key id of its issuer, by which the policy revokes the host.
    package var issuerKeyID: [UInt8]
    /// Where its node listens; empty where it has never said so.
    package var endpoints: [Endpoint]
    /// The host's version of mesh; empty for releases that don't report it.
    package var version: String
    package var firstSeen: WallTime
    package var lastSeen: WallTime
    /// Connected with this host's node, or heard of through others'.
    package var isHere = false
    package var isOwn = false
    /// The ids of its operator's and its policy key, by which it may operate the domain; empty where it has none.
    package var keyIDs: [[UInt8]] = []
    /// The workloads that it may run, by its issuer's certificate; empty where that isn't known. In the node's file alone,
    /// as the next one is.
    package var names: [IdentityPattern] = []
    /// As the host's announcement states it.
    package var readsSealedOrders = false

    /// Seconds by which its clock was ahead of this host's when it last told it; 0 for less than two.
    package var clockAhead: Int64 = 0

    /// Whether it can do all that the first host can, but let others in.
    package var mayOperate: Bool { keyIDs.count > 1 }

    package init(
        name: String, issuerKeyID: [UInt8], endpoints: [Endpoint] = [], version: String = "", at now: WallTime
    ) {
        self.name = name
        self.issuerKeyID = issuerKeyID
        self.endpoints = endpoints
        self.version = version
        firstSeen = now
        lastSeen = now
    }
}
