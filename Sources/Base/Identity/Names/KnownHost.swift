import Primitives

/// A host of the trust domain, as the local node has verified it.
package struct KnownHost: Hashable, Sendable {
    package var name: String
    /// The key id of the host's issuer, by which a policy can revoke the host.
    package var issuerKeyID: [UInt8]
    /// The endpoints of the host's node; empty if the host never announced any.
    package var endpoints: [Endpoint]
    /// The host's version of mesh; empty for releases that don't report it.
    package var version: String
    package var firstSeen: WallTime
    package var lastSeen: WallTime
    /// Whether the host is online: connected to this host's node, or announced through other nodes.
    package var isHere = false
    package var isOwn = false
    /// The ids of the host's operator key and policy key; empty if the host has neither.
    package var keyIDs: [[UInt8]] = []
    /// The workload names that the host's issuer may certify; empty if unknown. This field and `readsSealedOrders` are saved in
    /// the node's known-hosts file, but not sent to the node's clients.
    package var names: [IdentityPattern] = []
    /// Whether the host can read encrypted deployment orders, according to its announcement.
    package var readsSealedOrders = false
    /// Whether the host accepts connections from containers that joined without being hosts. Saved in the node's known-hosts
    /// file, but not sent to the node's clients.
    package var acceptsGuests = false
    /// Whether the host's release supports the policy's request rules. Saved in the node's known-hosts file, but not sent to its
    /// clients.
    package var enforcesRequestRules: Bool = false
    /// Whether the host's release supports wildcard segments and extension methods in request rules. Saved in the node's
    /// known-hosts file, but not sent to its clients.
    package var readsWideSyntax: Bool = false
    /// Whether the host lets containers join with a token from any manager. Saved in the node's known-hosts file, but not sent to
    /// the node's clients.
    package var sharesGuestTokens: Bool = false
    /// Whether the host's release knows pools. Saved in the node's known-hosts file, but not sent to the node's clients.
    package var supportsPools: Bool = false

    /// The number of seconds by which the host's clock was ahead of this host's at its last report; 0 if the difference was under 2 s.
    package var clockAhead: Int64 = 0

    /// Whether the host has both an operator key and a policy key, so that it can deploy workloads and change the policy.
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
