// The hosts of the domain that this host has seen. The list is shown to users, and used to reconnect when the seeds have moved or
// stopped.

import Identity
import Primitives

package struct KnownHosts: Sendable {
    package let domain: TrustDomainID
    package private(set) var hosts: [String: KnownHost] = [:]

    package init(domain: TrustDomainID) { self.domain = domain }

    /// Records that a host is connected or has announced its addresses.
    ///
    /// - Returns: whether anything other than the last-seen time has changed.
    package mutating func recordHostSeen(_ seen: KnownHost) -> Bool {
        guard var known = hosts[seen.name], known.issuerKeyID == seen.issuerKeyID else {
            if hosts.count >= Limits.registeredHostsMaximum { removeLeastRecentlySeenHost() }
            hosts[seen.name] = seen
            return true
        }
        known.lastSeen = max(known.lastSeen, seen.lastSeen)
        let before = known
        if !seen.endpoints.isEmpty { known.endpoints = seen.endpoints }
        // Replace the stored key IDs only if `seen` includes the host's mesh version. Only then is `seen` a complete description
        // of the host.
        if !seen.version.isEmpty {
            known.version = seen.version
            known.keyIDs = seen.keyIDs
        }
        if !seen.names.isEmpty {
            known.names = seen.names
            known.readsSealedOrders = seen.readsSealedOrders
            known.acceptsGuests = seen.acceptsGuests
            known.enforcesRequestRules = seen.enforcesRequestRules
            known.readsWideSyntax = seen.readsWideSyntax
            known.sharesGuestTokens = seen.sharesGuestTokens
            known.supportsPools = seen.supportsPools
        }
        hosts[seen.name] = known
        return known != before
    }

    package mutating func recordClockOffset(
        _ time: WallTime, of name: String, issuerKeyID: [UInt8], at now: WallTime
    ) {
        guard hosts[name]?.issuerKeyID == issuerKeyID else { return }
        let ahead = time.milliseconds &- now.milliseconds
        hosts[name]?.clockAhead = ahead.magnitude < 2_000 ? 0 : (ahead &+ ahead.signum() * 500) / 1_000
    }

    /// Removes each host whose certificate authority (issuer) has one of these key IDs. Returns whether any host was removed.
    package mutating func removeHosts(issuers keyIDs: Set<[UInt8]>) -> Bool {
        let count = hosts.count
        hosts = hosts.filter { !keyIDs.contains($0.value.issuerKeyID) }
        return hosts.count < count
    }

    private mutating func removeLeastRecentlySeenHost() {
        let oldest = hosts.values.min { ($0.lastSeen, $0.name) < ($1.lastSeen, $1.name) }
        if let oldest { hosts[oldest.name] = nil }
    }
}

// MARK: - Encoding

extension KnownHosts {
    /// Returns the encoding that is saved for the next node process: `[1, domain id, [host…]]`.
    package func encoded() -> [UInt8] {
        CBOR.array([
            .unsigned(1), .bytes(domain.bytes),
            .array(hosts.values.sorted { $0.name < $1.name }.map(\.savedItem)),
        ]).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (schema, fields) = try CBORFields.decodeMessage(bytes, of: "known hosts")
        try fields.require(schema == 1)
        domain = try fields.bytes(0, as: TrustDomainID.init)
        for item in try fields.array(1, atMost: Limits.registeredHostsMaximum) {
            var host = try KnownHost(item)
            host.clockAhead = 0
            hosts[host.name] = host
        }
    }
}

extension KnownHost {
    var item: CBOR {
        .array(
            [
                .text(name), .bytes(issuerKeyID), .byteStrings(endpoints.map(\.packed)), .text(version),
                firstSeen.item,
                lastSeen.item, .bool(isHere), .bool(isOwn),
                .bytes(keyIDs.flatMap { $0 }),
            ] + (clockAhead == 0 ? [] : [.unsigned(clockAhead.magnitude), .bool(clockAhead > 0)]))
    }

    fileprivate var savedItem: CBOR {
        guard !names.isEmpty, let parts = item.asArray else { return item }
        var abilities: [Bool] = [
            acceptsGuests, enforcesRequestRules, readsWideSyntax, sharesGuestTokens, supportsPools,
        ]
        while abilities.last == false { abilities.removeLast() }
        let rights: [CBOR] =
            [.bool(readsSealedOrders), .texts(names.map(\.description))] + abilities.map { .bool($0) }
        return .array(Array(parts.prefix(9)) + [.unsigned(0), .bool(false)] + rights)
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "known host", atLeast: 8)
        try self.init(
            name: fields.text(0), issuerKeyID: fields.bytes(1, count: 16), endpoints: fields.endpoints(2),
            version: fields.text(3, maximum: Limits.versionBytesMaximum), at: fields.wallTime(4))
        try fields.require(WorkloadName.isDNSLabel(name))
        lastSeen = try fields.wallTime(5)
        isHere = try fields.bool(6)
        isOwn = try fields.bool(7)
        if let bytes = fields[8]?.asBytes { keyIDs = KnownHost.splitKeyIDs(bytes) }
        if fields.has(10), let seconds = fields[9]?.asUnsigned {
            clockAhead = Int64(clamping: seconds) * (fields.isTrue(10) ? 1 : -1)
        }
        guard let patterns = fields[12]?.asArray?.compactMap(\.asText) else { return }
        readsSealedOrders = fields.isTrue(11)
        acceptsGuests = fields.isTrue(13)
        enforcesRequestRules = fields.isTrue(14)
        readsWideSyntax = fields.isTrue(15)
        sharesGuestTokens = fields.isTrue(16)
        supportsPools = fields.isTrue(17)
        names = patterns.compactMap { try? IdentityPattern(parsing: $0, namespace: "", trustDomain: nil) }
    }

    /// Splits the value of an announcement's extension into at most four 16-byte key IDs. Returns none if the length is invalid.
    package static func splitKeyIDs(_ bytes: [UInt8]) -> [[UInt8]] {
        guard bytes.count % 16 == 0, bytes.count <= 64 else { return [] }
        return stride(from: 0, to: bytes.count, by: 16).map { Array(bytes[$0..<($0 + 16)]) }
    }
}

// The bits of `capabilities` in the announcement of a host's node. See `KnownHost`.
extension Announcement {
    package static let acceptsGuests: UInt64 = 1
    package static let enforcesRequestRules: UInt64 = 2
    package static let readsWideSyntax: UInt64 = 4
    package static let sharesGuestTokens: UInt64 = 8
    package static let supportsPools: UInt64 = 16
}

extension Limits {
    /// The size limit for the files of registered and of known hosts.
    package static let hostsFileBytesMaximum = 1 << 20
}
