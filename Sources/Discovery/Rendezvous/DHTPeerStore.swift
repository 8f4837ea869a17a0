// The announcements that this node stores for others: endpoints by key, each for half an hour.

import Primitives

struct DHTPeerStore: Sendable {
    private var peers: [DHTKey: [DHTEndpoint: MonotonicTime]] = [:]
    private var swept: MonotonicTime?
    /// The secrets from which announce tokens are derived. Tokens of both the current and the previous secret are valid.
    private var secrets: (current: UInt64, last: UInt64)
    private var secretEnds: MonotonicTime?

    init(using numbers: inout some RandomNumberGenerator) { secrets = (numbers.next(), numbers.next()) }

    var keyCount: Int { peers.count }

    /// Stores or refreshes a peer's announcement. Returns false if the store is full.
    mutating func store(_ endpoint: DHTEndpoint, under key: DHTKey, at now: MonotonicTime) -> Bool {
        removeExpired(at: now)
        let isNew = peers[key]?[endpoint] == nil
        guard !isNew || peers[key, default: [:]].count < DHTLimits.storedPeersMaximum else {
            return false
        }
        guard peers[key] != nil || peers.count < DHTLimits.storedKeysMaximum else { return false }
        peers[key, default: [:]][endpoint] = now + DHTLimits.announcementLife
        return true
    }

    /// Returns the unexpired peers under `key`, or an arbitrary subset if there are more than fit in a response.
    func peers(
        of key: DHTKey, at now: MonotonicTime, using numbers: inout some RandomNumberGenerator
    ) -> [DHTEndpoint] {
        let all = (peers[key] ?? [:]).filter { $0.value > now }.keys.sorted {
            $0.compact.lexicographicallyPrecedes($1.compact)
        }
        guard all.count > DHTLimits.peersAnswered else { return all }
        let start = Int(numbers.next(upperBound: UInt64(all.count)))
        return (start..<start + DHTLimits.peersAnswered).map { all[$0 % all.count] }
    }

    private mutating func removeExpired(at now: MonotonicTime) {
        if let swept, now - swept < .seconds(60) { return }
        swept = now
        peers = peers.mapValues { $0.filter { $0.value > now } }.filter { !$0.value.isEmpty }
    }

    // MARK: Tokens

    /// Returns an announce token, which proves that its bearer has received a response at this address.
    mutating func announceToken(
        for endpoint: DHTEndpoint, at now: MonotonicTime, using numbers: inout some RandomNumberGenerator
    ) -> [UInt8] {
        if let secretEnds, secretEnds <= now { secrets = (numbers.next(), secrets.current) }
        if secretEnds.map({ $0 <= now }) ?? true { secretEnds = now + DHTLimits.tokenDuration }
        return DHTPeerStore.deriveToken(for: endpoint, secrets.current)
    }

    func isTokenValid(_ token: [UInt8], from endpoint: DHTEndpoint) -> Bool {
        token == DHTPeerStore.deriveToken(for: endpoint, secrets.current)
            || token == DHTPeerStore.deriveToken(for: endpoint, secrets.last)
    }

    /// Derives the token for an address with Swift's `Hasher`, which is SipHash with a random per-process key.
    private static func deriveToken(for endpoint: DHTEndpoint, _ secret: UInt64) -> [UInt8] {
        var hasher = Hasher()
        hasher.combine(secret)
        hasher.combine(endpoint.compact.dropLast(2).map { $0 })
        let hash = UInt64(bitPattern: Int64(hasher.finalize()))
        return (0..<8).map { UInt8(truncatingIfNeeded: hash >> (8 * $0)) }
    }
}
