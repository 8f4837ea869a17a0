import Primitives

/// A host of the trust domain, as the local node has verified it.
package struct KnownHost: Hashable, Sendable {
    package var name: String
    /// The key id of its issuer, by which the policy revokes the host.
    package var issuerKeyID: [UInt8]
    /// The endpoints of the host's node; empty if the host never announced any.
    package var endpoints: [Endpoint]
    /// The host's version of mesh; empty for releases that don't report it.
    package var version: String
    package var firstSeen: WallTime
    package var lastSeen: WallTime
    /// Connected with this host's node, or heard of through others'.
    package var isHere = false
    package var isOwn = false
    /// The ids of the host's operator key and policy key; empty if the host has neither.
    package var keyIDs: [[UInt8]] = []
    /// The workloads that the host's issuer certificate allows; empty if unknown. This field and
    /// `readsSealedOrders` are stored only in the node's file.
    package var names: [IdentityPattern] = []
    /// As the host's announcement states it.
    package var readsSealedOrders = false
    /// Whether guests may connect to the host. This is stored only in the node's file, too.
    package var acceptsGuests = false
    /// Whether its release knows the policy's request rules. This is stored only in the node's file, too.
    package var enforcesRequestRules: Bool = false
    /// Whether it also reads their wildcard segments and extension methods. This is stored in the same way.
    package var readsWideSyntax: Bool = false
    /// Whether it admits the guests of every manager's tokens. This is stored in the same way.
    package var sharesGuestTokens: Bool = false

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
