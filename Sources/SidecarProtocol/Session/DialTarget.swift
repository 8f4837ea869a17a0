import Identity
import Primitives

package struct DialTarget: Hashable, Sendable {
    package var endpoints: [Endpoint]
    /// Tried once the others have had so much time, or at once where they have failed and nothing else is awaited.
    package var relays: [Endpoint] = []
    package var relayTimeout = MonotonicTime.Duration.seconds(0)
    /// The callee may call back instead.
    package var awaitsCall = false
    package var staticKey: X25519PublicKey
    /// The peer's certificate must name this workload.
    package var workload: WorkloadName
    /// The topic that the announcement was found on.
    package var topic: TopicID
    /// The versions that the announcement states.
    package var versions: ClosedRange<UInt8>
    /// Set if the instance may run on this host, and be reached by a shorter path.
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
