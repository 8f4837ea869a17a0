// Limits the connections that haven't finished a handshake, to protect a listener from unauthenticated peers.
//
// Theory of operation
//
//   accepted ──▶ silent ──▶ handshaking ──▶ (established: `remove`)
//
//   A connection is silent until its first handshake message arrives with a valid tag, which requires a key of the domain or a
//   token. A legitimate peer sends it in its first packet, and so is silent for one event loop iteration, or
//   for one retransmission. An unauthenticated peer therefore normally occupies only silent slots, and these never block
//   a new connection, because an old one is evicted. A source that exceeds its share loses its own oldest
//   connection. If all slots are in use, the source with the most connections does. An attacker with one address
//   thus normally evicts only itself, and one with many addresses evicts the sources that have many connections.
//
//   A per-source rate limit bounds the cost in sockets and events before any session is created. Loopback
//   addresses have no rate limit and no per-source share, because all of the host's sidecars use them and may be
//   slow to send when many start together.
//
//   A handshake may take up to `Limits.handshakeTimeout`. If the handshaking slots are full, the oldest is evicted.

import Identity
import Primitives

/// The source of a connection, for rate limiting: an IPv4 address, or an IPv6 /64 network, because one party may own all of its
/// addresses.
package struct ConnectionSource: Hashable, Sendable {
    /// The IPv4 address, or the upper 64 bits of the IPv6 address.
    private let number: UInt64
    private let isIPv4: Bool
    package let isLoopback: Bool

    package init(_ address: IPAddress) {
        let mapped = address.high == 0 && address.low >> 32 == 0xFFFF
        let v4 = address.v4 ?? (mapped ? UInt32(truncatingIfNeeded: address.low) : nil)
        if let v4 {
            number = UInt64(v4)
            isIPv4 = true
            isLoopback = v4 >> 24 == 127
        } else {
            number = address.high
            isIPv4 = false
            isLoopback = address.high == 0 && address.low == 1
        }
    }
}

package struct PendingHandshakeLimiter<Connection: Hashable> {
    package enum AdmissionResult: Equatable {
        /// The connection is admitted. The listed connections were evicted and must be closed.
        case enters(closing: [Connection])
        /// The source has exceeded its rate limit, so the connection must be closed.
        case tooOften
    }

    private struct PendingConnection {
        let connection: Connection
        let source: ConnectionSource
        let since: MonotonicTime
    }

    private let capacity: PendingHandshakeLimits
    /// The connections that haven't sent a valid first handshake message yet, oldest first.
    private var silent: [PendingConnection] = []
    /// The number of connections per source that haven't sent their first handshake message. Sources with none have no entry.
    private var shares: [ConnectionSource: Int] = [:]
    private var handshaking: [Connection] = []
    private var rates: [ConnectionSource: TokenBucket] = [:]
    /// The time at which idle sources were last removed from `rates`.
    private var sweptAt: MonotonicTime?

    package init(capacity: PendingHandshakeLimits = PendingHandshakeLimits()) { self.capacity = capacity }

    package var silentCount: Int { silent.count }
    package var handshakingCount: Int { handshaking.count }

    /// Registers a newly accepted connection, unless its source has exceeded the rate limit.
    package mutating func registerConnection(
        _ connection: Connection, from source: ConnectionSource, at now: MonotonicTime
    ) -> AdmissionResult {
        consumeRateLimitToken(source, at: now)
            ? .enters(closing: addConnectionAwaitingFirstMessage(connection, from: source, at: now))
            : .tooOften
    }

    /// Gives a slot to a connection that has passed the rate limit and hasn't sent its first handshake message yet.
    ///
    /// - Returns: the connections to evict.
    package mutating func addConnectionAwaitingFirstMessage(
        _ connection: Connection, from source: ConnectionSource, at now: MonotonicTime
    ) -> [Connection] {
        var closing: [Connection] = []
        let share = source.isLoopback ? capacity.silent : capacity.silentOfOneSource
        if shares[source, default: 0] >= share {
            closing += evictOldestConnection(of: source)
        } else if silent.count >= capacity.silent, let greediest = sourceWithMostConnections {
            closing += evictOldestConnection(of: greediest)
        }
        silent.append(PendingConnection(connection: connection, source: source, since: now))
        shares[source, default: 0] += 1
        return closing
    }

    /// Counts a waiting connection as handshaking, because its first message has arrived with a valid authentication tag.
    ///
    /// - Returns: the connection to evict, if any.
    package mutating func promoteToHandshaking(_ connection: Connection) -> Connection? {
        guard let index = silent.firstIndex(where: { $0.connection == connection }) else { return nil }
        return addHandshakingConnection(removeWaitingSlot(at: index).connection)
    }

    /// Adds a connection to those that are handshaking. The connection's first message must already be known to be valid.
    ///
    /// - Returns: the oldest handshaking connection, if there are now too many and it must be evicted.
    package mutating func addHandshakingConnection(_ connection: Connection) -> Connection? {
        handshaking.append(connection)
        return handshaking.count > capacity.handshaking ? handshaking.removeFirst() : nil
    }

    /// Removes and returns the connections that haven't sent their first handshake message within `Limits.handshakeTimeout`.
    package mutating func removeTimedOutConnections(at now: MonotonicTime) -> [Connection] {
        var expired: [Connection] = []
        while let oldest = silent.first, now - oldest.since >= Limits.handshakeTimeout {
            expired.append(removeWaitingSlot(at: 0).connection)
        }
        return expired
    }

    /// Removes and returns all connections that are still waiting for their first handshake message.
    package mutating func removeAllAwaitingFirstMessage() -> [Connection] {
        defer {
            silent = []
            shares = [:]
        }
        return silent.map(\.connection)
    }

    /// Stops counting a connection against the limits, because the connection is established or closed.
    ///
    /// - Returns: whether the connection was being counted.
    @discardableResult
    package mutating func remove(_ connection: Connection) -> Bool {
        if let index = silent.firstIndex(where: { $0.connection == connection }) {
            _ = removeWaitingSlot(at: index)
        } else if let index = handshaking.firstIndex(of: connection) {
            handshaking.remove(at: index)
        } else {
            return false
        }
        return true
    }

    private mutating func evictOldestConnection(of source: ConnectionSource) -> [Connection] {
        guard let index = silent.firstIndex(where: { $0.source == source }) else { return [] }
        return [removeWaitingSlot(at: index).connection]
    }

    private mutating func removeWaitingSlot(at index: Int) -> PendingConnection {
        let slot = silent.remove(at: index)
        let left = shares[slot.source, default: 1] - 1
        shares[slot.source] = left > 0 ? left : nil
        return slot
    }

    /// The source with the most connections that await their first handshake message. In a tie, the source with the oldest one wins.
    private var sourceWithMostConnections: ConnectionSource? {
        let most = shares.values.max()
        return silent.first { shares[$0.source] == most }?.source
    }

    /// Consumes a token from the source's rate limit. Returns false if the limit is exceeded.
    package mutating func consumeRateLimitToken(_ source: ConnectionSource, at now: MonotonicTime) -> Bool {
        guard !source.isLoopback else { return true }
        if rates[source] == nil, rates.count >= capacity.sources {
            removeIdleSources(at: now)
            // If `rates` is still full, admit the connection without a rate limit. A per-source limit can't stop so many sources,
            // and the limits on pending connections still apply.
            guard rates.count < capacity.sources else { return true }
        }
        let allowance = TokenBucket(burst: Limits.handshakesBurst, perSecond: Limits.handshakesPerSecond)
        return rates[source, default: allowance].tryTakeToken(at: now)
    }

    /// Removes idle sources from the rate table. This runs at most every 100 ms, because it visits every entry and there may be
    /// many unauthenticated peers.
    private mutating func removeIdleSources(at now: MonotonicTime) {
        if let sweptAt, now - sweptAt < .milliseconds(100) { return }
        sweptAt = now
        rates = rates.filter { !$0.value.isFull(at: now) }
    }
}

/// A listener's limits on connections that haven't finished their handshake. Grouped so that tests can use smaller limits.
package struct PendingHandshakeLimits: Hashable, Sendable {
    package var silent = Limits.silentConnectionsMaximum
    package var silentOfOneSource = Limits.silentConnectionsOfOneSourceMaximum
    package var handshaking = Limits.handshakesMaximum
    package var sources = Limits.handshakeSourcesMaximum

    package init() {}
}
