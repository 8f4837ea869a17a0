// A sidecar's signed description of itself, published on a topic. docs/internals/wire.md lists the fields.
//
// Theory of operation
//
//   Relays store and forward an announcement's original bytes, and trust none of it until `verify` succeeds. The
//   certificate, which the announcement identifies by hash, must have been verified against the trust bundle, must
//   have the same instance and static key, must grant the topic, and must not have expired.
//
//   Among one instance's announcements, the greatest (incarnation, sequence) wins. The time to live is measured on
//   the receiver's clock from the time of receipt, and is capped at the certificate's expiry. A node subtracts the
//   time for which other nodes have already held the announcement.

import Identity
import Primitives

package struct Announcement: Hashable, Sendable {
    package var topic: TopicID
    package var identity: SPIFFEIdentity
    package var instance: InstanceID
    package var incarnation: UInt64
    package var sequence: UInt64
    /// How long the announcement is valid, with millisecond precision. At most `Limits.announcementLifeMaximum`.
    package var timeToLive: MonotonicTime.Duration
    /// The endpoints at which the instance's sidecar can be reached. Never empty.
    package var endpoints: [Endpoint]
    package var staticKey: X25519PublicKey
    /// The wire protocol versions that the sidecar supports.
    package var versions: ClosedRange<UInt8>
    /// A bit set of the features that the sender supports, such as accepting containers that join without being hosts
    /// (`acceptsGuests`).
    package var capabilities: UInt64 = 0
    /// The instance's load, in thousandths of its capacity. This release leaves the value at 0.
    package var load: UInt16 = 0
    package var extensions: [String: [UInt8]] = [:]
    /// The `Certificate.hash` of the announcer's leaf certificate.
    package var certificateHash: [UInt8]

    package private(set) var version = WireFormatVersion()
    /// The fields of a later format version, preserved unchanged.
    package private(set) var unknown: [CBOR.Pair] = []
    /// The signed bytes; nil for an unsigned announcement.
    private var signed: SignedBytes?

    /// Creates an unsigned announcement with the identity, instance and static key of `certificate`.
    ///
    /// - Parameter certificate: the announcer's own leaf or node certificate. Any other kind is a programming error.
    package init(
        topic: TopicID, certificate: Certificate, incarnation: UInt64, sequence: UInt64,
        timeToLive: MonotonicTime.Duration, endpoints: [Endpoint], versions: ClosedRange<UInt8>
    ) {
        guard let identity = certificate.identity, let instance = certificate.contents.instance,
            let staticKey = certificate.contents.staticKey
        else { preconditionFailure("only a leaf announces itself") }
        self.topic = topic
        self.identity = identity
        self.instance = instance
        self.staticKey = staticKey
        certificateHash = certificate.hash
        self.incarnation = incarnation
        self.sequence = sequence
        self.timeToLive = timeToLive
        self.endpoints = endpoints
        self.versions = versions
    }

    /// Signs the announcement and returns the bytes to publish. Throws if receivers would reject the encoding.
    package func signed(by key: SigningKeyPair) throws(AnnouncementError) -> [UInt8] {
        let bytes = SignedBytes(body: encodedBody(), context: .announcement, signedBy: key).encoded()
        _ = try Announcement(canonical: bytes)
        return bytes
    }

    // MARK: Verification

    /// Throws unless the announcement matches `certificate`, is signed with the certificate's key, and is on a topic that the
    /// certificate allows. Also throws if the certificate has expired.
    ///
    /// - Parameter certificate: a leaf certificate that `TrustBundle.verify` has accepted with the same `skew`.
    package func verify(
        certificate: Certificate, discoveryKey: DiscoveryKey, at now: WallTime,
        skew: MonotonicTime.Duration = Limits.peerClockSkew
    ) throws(AnnouncementError) {
        try verifySignature(certificate: certificate, at: now, skew: skew)
        guard certificate.topics.contains(where: { TopicID(name: $0, key: discoveryKey) == topic }) else {
            throw .topicNotGranted(topic)
        }
    }

    /// Runs all checks of `verify` except that of the topic, which needs the discovery key of the announcer's domain.
    func verifySignature(
        certificate: Certificate, at now: WallTime, skew: MonotonicTime.Duration = Limits.peerClockSkew
    ) throws(AnnouncementError) {
        guard certificate.hash == certificateHash, certificate.identity == identity,
            certificate.contents.instance == instance
        else { throw .wrongCertificate }
        guard certificate.contents.staticKey == staticKey else { throw .wrongStaticKey }
        guard now < certificate.notAfter + skew else { throw .certificateOver }
        guard let signed, signed.isValid(context: .announcement, signedBy: certificate.signingKey) else {
            throw .badSignature
        }
    }

    /// Returns how long the announcement remains valid: the rest of its time to live, capped at its certificate's expiry.
    ///
    /// - Parameter age: how long others have already held the announcement.
    package func remainingLifetime(
        under certificate: Certificate, at now: WallTime, age: MonotonicTime.Duration = .seconds(0),
        skew: MonotonicTime.Duration = Limits.peerClockSkew
    ) -> MonotonicTime.Duration {
        let left = timeToLive.milliseconds - min(age.milliseconds, timeToLive.milliseconds)
        let end = certificate.notAfter + skew
        guard now < end else { return .seconds(0) }
        let (rest, over) = end.milliseconds.subtractingReportingOverflow(now.milliseconds)
        // Compare in milliseconds, because a lifetime of millennia would overflow as nanoseconds.
        return .milliseconds(over ? left : min(left, UInt64(rest)))
    }

    /// Returns whether this announcement is newer than `other`, which must be for the same instance and topic.
    package func supersedes(_ other: Announcement) -> Bool {
        (incarnation, sequence) > (other.incarnation, other.sequence)
    }

    /// Whether this announcement only extends the lifetime of `other`. Both must have the same `incarnation` (the sidecar's
    /// restart number), certificate, endpoints, versions, capabilities and extensions.
    func isRenewal(of other: Announcement) -> Bool {
        incarnation == other.incarnation && certificateHash == other.certificateHash
            && endpoints == other.endpoints && versions == other.versions
            && capabilities == other.capabilities && extensions == other.extensions
    }
}

// MARK: - Encoding

extension Announcement {
    private enum AnnouncementFieldKey {
        static let topic: UInt64 = 2
        static let identity: UInt64 = 3
        static let instance: UInt64 = 4
        static let incarnation: UInt64 = 5
        static let sequence: UInt64 = 6
        static let timeToLive: UInt64 = 7
        static let endpoints: UInt64 = 8
        static let staticKey: UInt64 = 9
        static let versions: UInt64 = 10
        static let capabilities: UInt64 = 11
        static let load: UInt64 = 12
        static let extensions: UInt64 = 13
        static let certificateHash: UInt64 = 14
    }

    /// Returns the bytes that are signed. Optional fields are omitted if they are zero or empty.
    private func encodedBody() -> [UInt8] {
        var written = VersionedCBORFields(version: version, unknown: unknown)
        written.known[AnnouncementFieldKey.topic] = .bytes(topic.bytes)
        written.known[AnnouncementFieldKey.identity] = .text(identity.description)
        written.known[AnnouncementFieldKey.instance] = .bytes(instance.bytes)
        written.known[AnnouncementFieldKey.incarnation] = .unsigned(incarnation)
        written.known[AnnouncementFieldKey.sequence] = .unsigned(sequence)
        written.known[AnnouncementFieldKey.timeToLive] = .unsigned(timeToLive.milliseconds)
        written.known[AnnouncementFieldKey.endpoints] = .byteStrings(endpoints.map(\.packed))
        written.known[AnnouncementFieldKey.staticKey] = .bytes(staticKey.bytes)
        written.known[AnnouncementFieldKey.versions] = .array([
            .unsigned(UInt64(versions.lowerBound)), .unsigned(UInt64(versions.upperBound)),
        ])
        written.known[AnnouncementFieldKey.capabilities] = capabilities == 0 ? nil : .unsigned(capabilities)
        written.known[AnnouncementFieldKey.load] = load == 0 ? nil : .unsigned(UInt64(load))
        written.known[AnnouncementFieldKey.extensions] =
            extensions.isEmpty ? nil : .textKeyedMap(extensions, as: CBOR.bytes)
        written.known[AnnouncementFieldKey.certificateHash] = .bytes(certificateHash)
        return written.encoded()
    }

    package init(canonical bytes: [UInt8]) throws(AnnouncementError) {
        guard bytes.count <= Limits.announcementBytesMaximum else {
            throw .tooLong(bytes.count, maximum: Limits.announcementBytesMaximum)
        }
        let signed: SignedBytes
        do { signed = try SignedBytes(canonical: bytes) } catch { throw AnnouncementError(error) }
        let read: VersionedCBORFields
        do {
            read = try VersionedCBORFields(
                canonical: signed.body, of: "announcement",
                keys: AnnouncementFieldKey.topic...AnnouncementFieldKey.certificateHash)
        } catch { throw AnnouncementError(error) }
        do { try self.init(fields: read.known) } catch { throw AnnouncementError(error) }
        version = read.version
        unknown = read.unknown
        self.signed = signed
        // Reject a non-canonical encoding, because each value must have exactly one.
        guard encodedBody() == signed.body else { throw .invalid(field: "encoding") }
    }

    private init(fields: CBORFields) throws(CBORError) {
        topic = try fields.bytes(AnnouncementFieldKey.topic, "topic", as: TopicID.init)
        identity = try fields.text(
            AnnouncementFieldKey.identity, "identity", as: SPIFFEIdentity.init(parsing:))
        instance = try fields.bytes(AnnouncementFieldKey.instance, "instance", as: InstanceID.init)
        staticKey = try fields.bytes(AnnouncementFieldKey.staticKey, "static key", as: X25519PublicKey.init)
        certificateHash = try fields.bytes(
            AnnouncementFieldKey.certificateHash, "certificate hash", count: 32)
        incarnation = try fields.unsigned(AnnouncementFieldKey.incarnation, "incarnation")
        sequence = try fields.unsigned(AnnouncementFieldKey.sequence, "sequence")
        timeToLive = try fields.duration(
            AnnouncementFieldKey.timeToLive, "time to live", maximum: Limits.announcementLifeMaximum)
        try fields.require(timeToLive.milliseconds > 0, "time to live")
        endpoints = try fields.endpoints(AnnouncementFieldKey.endpoints)
        try fields.require(!endpoints.isEmpty, "endpoints")
        let range = try CBORFields(array: fields[AnnouncementFieldKey.versions], of: "versions", count: 2)
        try range.require(range.unsigned(0) <= range.unsigned(1))
        versions = try range.integer(0)...range.integer(1)
        if fields.has(AnnouncementFieldKey.capabilities) {
            capabilities = try fields.unsigned(AnnouncementFieldKey.capabilities, "capabilities")
        }
        if fields.has(AnnouncementFieldKey.load) {
            load = try fields.integer(AnnouncementFieldKey.load, "load")
        }
        if fields.has(AnnouncementFieldKey.extensions) {
            extensions = try fields.textKeyedMap(
                AnnouncementFieldKey.extensions, "extensions", atMost: Limits.announcementExtensionsMaximum,
                as: \.asBytes)
        }
    }
}

extension CBORFields {
    func endpoints(_ key: UInt64, atMost maximum: Int = Limits.announcementEndpointsMaximum) throws(CBORError)
        -> [Endpoint]
    {
        try list(key, "endpoints", atMost: maximum) { $0.asBytes.flatMap(Endpoint.init(packed:)) }
    }
}

extension Endpoint {
    /// The address and port in network byte order: 6 bytes for IPv4, 18 for IPv6.
    var packed: [UInt8] {
        address.bytes + [UInt8(port >> 8), UInt8(truncatingIfNeeded: port)]
    }

    /// Decodes a packed endpoint. Returns nil if the length isn't 6 or 18 bytes, or if the port is 0.
    init?(packed bytes: [UInt8]) {
        guard bytes.count > 2, let address = IPAddress(Array(bytes.dropLast(2))) else { return nil }
        let port = UInt16(bytes[bytes.count - 2]) << 8 | UInt16(bytes[bytes.count - 1])
        guard port != 0 else { return nil }
        self.init(address, port)
    }
}
