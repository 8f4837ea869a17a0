import Identity
import Primitives

package struct PeerDialTarget: Hashable, Sendable {
    package var endpoints: [Endpoint]
    /// The relays to try after `relayTimeout`, or immediately if all other endpoints have failed and no callback is expected.
    package var relays: [Endpoint] = []
    package var relayTimeout = MonotonicTime.Duration.seconds(0)
    /// Whether a callback is requested too, so that the callee may connect to the caller instead.
    package var awaitsCall = false
    package var staticKey: X25519PublicKey
    /// The peer's certificate must name this workload.
    package var workload: WorkloadName
    /// The topic that the announcement was found on.
    package var topic: TopicID
    /// The wire protocol versions that the peer's announcement lists.
    package var versions: ClosedRange<UInt8>
    /// The ID of the instance to dial. Set if the instance may be running on this host, where a shorter path could reach it.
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
