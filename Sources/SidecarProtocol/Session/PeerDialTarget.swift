import Identity
import Primitives

package struct PeerDialTarget: Hashable, Sendable {
    package var endpoints: [Endpoint]
    /// The hosts that can relay the connection. They are tried after `relayTimeout`. They are tried immediately if all other
    /// endpoints have failed and the peer isn't expected to connect back.
    package var relays: [Endpoint] = []
    package var relayTimeout = MonotonicTime.Duration.seconds(0)
    /// Whether the callee is also asked to connect back to the caller, as an alternative to this dial.
    package var awaitsCall = false
    package var staticKey: X25519PublicKey
    /// The peer's certificate must name this workload.
    package var workload: WorkloadName
    /// The link to the peer's pool, whose trust bundle alone may verify the peer; nil for the local domain.
    @Boxed package var link: PoolLink?
    /// The discovery topic under which the peer announced itself.
    package var topic: TopicID
    /// The wire protocol versions that the peer's announcement lists.
    package var versions: ClosedRange<UInt8>
    /// The ID of the instance to dial. If the ID is set and the instance runs on this host, its Unix socket can be used.
    package var instance: InstanceID?

    package init(
        endpoints: [Endpoint], staticKey: X25519PublicKey, workload: WorkloadName, topic: TopicID,
        versions: ClosedRange<UInt8>
    ) {
        self.endpoints = endpoints
        self.staticKey = staticKey
        self.workload = workload
        self.topic = topic
        self.versions = versions
    }
}
