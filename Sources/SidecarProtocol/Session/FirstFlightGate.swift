import Identity

/// A cheap check of a connection's first flight, before a session is allocated for it.
///
/// A session looks at the flight again. Keys that have ended since pass here and no further.
package struct FirstFlightGate: Sendable {
    package enum Verdict: Hashable, Sendable {
        /// More bytes are needed.
        case incomplete
        /// The flight is valid, and no replay.
        case passes
        case refused
    }

    /// No flight is longer.
    package static let byteCount =
        Preamble.byteCount + Preamble.Pattern.xk.messageByteCount + Preamble.tagByteCount

    private var keys: FirstFlightKeys
    private var passed: AnsweredFlights

    package init(_ keys: FirstFlightKeys) {
        self.keys = keys
        passed = AnsweredFlights()
    }

    package mutating func use(_ keys: FirstFlightKeys) { self.keys = keys }

    /// - Parameter bytes: all that has come; what is beyond the first flight isn't looked at.
    package mutating func judge(_ bytes: UnsafeRawBufferPointer) -> Verdict {
        do throws(SessionError) {
            guard let count = try FirstFlight.byteCount(bytes), count <= bytes.count else {
                return .incomplete
            }
            let flight = try FirstFlight(parsing: Array(bytes[..<count]))
            guard keys.fit(flight), passed.insert(flight) else { return .refused }
            return .passes
        } catch { return .refused }
    }
}

/// The keys that recognize a valid first flight by its addressee and its tag.
package struct FirstFlightKeys: Sendable {
    private struct Goal: Hashable {
        let pattern: Preamble.Pattern
        let domain: TrustDomainID
        /// Nil: any.
        let topic: TopicID?
    }

    private var tagKeys: [Goal: [[UInt8]]] = [:]

    /// No keys: every flight is refused.
    package init() {}

    /// A sidecar's own keys, the newest first.
    package init(domain: TrustDomainID, staticKeys: [X25519PublicKey]) {
        self.init()
        add(staticKeys.map { FirstFlight.tagKey(staticKey: $0) }, for: .xk, of: domain)
    }

    /// - Parameter keys: of `FirstFlight.tagKey`, and their like.
    package mutating func add(
        _ keys: [[UInt8]], for pattern: Preamble.Pattern, of domain: TrustDomainID, topic: TopicID? = nil
    ) {
        tagKeys[Goal(pattern: pattern, domain: domain, topic: topic), default: []] += keys
    }

    func fit(_ flight: FirstFlight) -> Bool {
        let preamble = flight.preamble
        return [preamble.topic, nil].contains { (topic: TopicID?) in
            let goal = Goal(pattern: preamble.pattern, domain: preamble.domain, topic: topic)
            return tagKeys[goal]?.contains { flight.isTagged(with: $0) } == true
        }
    }
}
