import Identity

/// A cheap check of a connection's first handshake message (first flight), before a session is allocated for it.
///
/// The session checks the message again, so a key that has expired in the meantime passes here but is rejected there.
package struct FirstHandshakeMessageFilter: Sendable {
    package enum HandshakeCheckResult: Hashable, Sendable {
        /// More bytes are needed.
        case incomplete
        /// The message is valid and isn't a replay.
        case passes
        case refused
    }

    /// The maximum length of a first handshake message, in bytes.
    package static let byteCount =
        HandshakePreamble.byteCount + HandshakePreamble.Pattern.xk.messageByteCount
        + HandshakePreamble.tagByteCount

    private var keys: HandshakeTagKeySet
    private var passed: HandshakeReplayCache

    package init(_ keys: HandshakeTagKeySet) {
        self.keys = keys
        passed = HandshakeReplayCache()
    }

    package mutating func setKeys(_ keys: HandshakeTagKeySet) { self.keys = keys }

    /// Checks a connection's first handshake message.
    ///
    /// - Parameter bytes: all bytes received so far. Any beyond the first message are ignored.
    package mutating func checkFirstMessage(_ bytes: UnsafeRawBufferPointer) -> HandshakeCheckResult {
        do throws(SessionError) {
            guard let count = try InitialHandshakePacket.totalByteCount(startingWith: bytes),
                count <= bytes.count
            else {
                return .incomplete
            }
            let flight = try InitialHandshakePacket(parsing: Array(bytes[..<count]))
            guard keys.verifiesTag(of: flight), passed.insert(flight) else { return .refused }
            return .passes
        } catch { return .refused }
    }
}

/// The keys that verify the tag of a first handshake message, indexed by its pattern, domain and topic.
package struct HandshakeTagKeySet: Sendable {
    private struct LookupKey: Hashable {
        let pattern: HandshakePreamble.Pattern
        let domain: TrustDomainID
        /// The discovery topic that the handshake message must name, or nil if any topic is accepted.
        let topic: TopicID?
    }

    private var tagKeys: [LookupKey: [[UInt8]]] = [:]

    /// Creates an empty key set, which rejects every message.
    package init() {}

    /// Creates the key set for a sidecar's own static keys, given newest first.
    package init(domain: TrustDomainID, staticKeys: [X25519PublicKey]) {
        self.init()
        addTagKeys(
            staticKeys.map { InitialHandshakePacket.authenticationTagKey(staticKey: $0) }, for: .xk,
            of: domain)
    }

    /// Adds tag keys for first handshake messages with this pattern, domain and topic.
    ///
    /// - Parameter keys: keys such as those returned by `InitialHandshakePacket.authenticationTagKey`.
    package mutating func addTagKeys(
        _ keys: [[UInt8]], for pattern: HandshakePreamble.Pattern, of domain: TrustDomainID,
        topic: TopicID? = nil
    ) {
        tagKeys[LookupKey(pattern: pattern, domain: domain, topic: topic), default: []] += keys
    }

    func verifiesTag(of flight: InitialHandshakePacket) -> Bool {
        let preamble = flight.preamble
        return [preamble.topic, nil].contains { (topic: TopicID?) in
            let goal = LookupKey(pattern: preamble.pattern, domain: preamble.domain, topic: topic)
            return tagKeys[goal]?.contains { flight.hasValidTag(for: $0) } == true
        }
    }
}
