import Primitives

/// The names of discovery topics: `svc/NAMESPACE/NAME` for the sidecars of a workload that serves, `state/NAMESPACE/NAME` for the
/// replicas of its state, and `channels/NAMESPACE` for workloads that subscribe to other workloads' channels.
package enum TopicName {
    package static func serviceTopic(for workload: WorkloadName) -> String {
        "svc/\(workload.namespace)/\(workload.name)"
    }

    package static func stateTopic(for workload: WorkloadName) -> String {
        "state/\(workload.namespace)/\(workload.name)"
    }

    package static func channelsTopic(forNamespace namespace: String) -> String { "channels/\(namespace)" }

    /// The topic on which the nodes of a domain's hosts announce themselves.
    package static let hosts = "hosts"

    /// The workload of a service topic; nil for another topic.
    package static func workload(ofServiceTopic topic: String) -> WorkloadName? {
        parseWorkloadName(inTopic: topic, requiringPrefix: "svc")
    }

    /// Returns the workload that a service or state topic belongs to, or nil for any other topic.
    package static func owningWorkload(of topic: String) -> WorkloadName? {
        parseWorkloadName(inTopic: topic, requiringPrefix: "svc")
            ?? parseWorkloadName(inTopic: topic, requiringPrefix: "state")
    }

    private static func parseWorkloadName(inTopic topic: String, requiringPrefix prefix: String)
        -> WorkloadName?
    {
        let parts = topic.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        guard parts.count == 3, parts[0] == prefix else { return nil }
        return try? WorkloadName(namespace: parts[1], name: parts[2])
    }

    /// Returns whether `topic` is a valid name: it has 1 to 255 bytes, and names a valid workload if it starts with `svc/` or `state/`.
    package static func isValidName(_ topic: String) -> Bool {
        (1...Limits.topicNameBytesMaximum).contains(topic.utf8.count)
            && (!(topic.hasPrefix("svc/") || topic.hasPrefix("state/")) || owningWorkload(of: topic) != nil)
    }
}

/// The 32-byte key for the keyed hash of topic names. The key is given to the members of the trust domain.
package struct DiscoveryKey: Hashable, Sendable {
    package let bytes: [UInt8]

    package init?(_ bytes: [UInt8]) {
        guard bytes.count == 32 else { return nil }
        self.bytes = bytes
    }
}

/// A topic's ID on the wire: 16 bytes of BLAKE2b of its name, keyed with the domain's discovery key, so that outsiders can't
/// learn the name.
package struct TopicID: Hashable, Sendable, CustomStringConvertible {
    package let bytes: [UInt8]

    /// Returns nil unless there are exactly 16 bytes.
    package init?(_ bytes: [UInt8]) {
        guard bytes.count == 16 else { return nil }
        self.bytes = bytes
    }

    package init(name: String, key: DiscoveryKey) {
        bytes = BLAKE2b.hash(Array("mesh/1 topic\0".utf8) + Array(name.utf8), key: key.bytes, count: 16)
    }

    /// Creates the id of the topic on which the sidecars of a serving workload announce themselves.
    package init(service workload: WorkloadName, discoveryKey: DiscoveryKey) {
        self.init(name: TopicName.serviceTopic(for: workload), key: discoveryKey)
    }

    package var description: String { bytes.hex }
}
