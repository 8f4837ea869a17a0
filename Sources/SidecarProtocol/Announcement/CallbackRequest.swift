// A callback request: a caller that can't connect to its callee asks the callee to open the connection instead. The request
// resembles an announcement that only the callee can read.
//
// Theory of operation
//
//   caller ──▶ its node ──▶ (nodes between) ──▶ callee's node ──▶ callee
//     ▲                                                             │ decrypts, verifies, decides
//     └──────────── TCP, and the request's number ◀─────────────────┘
//     └──────────── the handshake, which the caller begins ────────▶
//
//   The request is encrypted to the callee's static key with the Noise pattern N, so the nodes in between learn only that a host
//   wants to reach an instance. As with an announcement, the caller's leaf certificate authenticates the content.

import Identity
import Primitives

/// Identifies a callback request: 16 random bytes that are used only once.
package struct CallbackID: Hashable, Sendable {
    package let bytes: [UInt8]

    /// Creates a callback ID, or returns nil unless there are exactly 16 bytes.
    package init?(_ bytes: [UInt8]) {
        guard bytes.count == 16 else { return nil }
        self.bytes = bytes
    }

    /// Reads the ID from the first handshake message of a callback connection.
    package init(_ flight: InitialHandshakePacket) { bytes = flight.preamble.topic.bytes }

    /// Returns the first message that a callee sends after connecting back to its caller. The message carries this ID, which
    /// identifies the caller's request for that connection.
    package func encodeCallbackOpeningMessage(domain: TrustDomainID, discoveryKey key: DiscoveryKey)
        -> [UInt8]
    {
        let versions = HandshakePreamble.versions
        let preamble = HandshakePreamble(
            pattern: .called, offered: versions, chosen: versions.upperBound, domain: domain,
            topic: TopicID(bytes)!)
        return InitialHandshakePacket.encode(
            preamble, message: [], key: InitialHandshakePacket.authenticationTagKey(discoveryKey: key.bytes))
    }
}

package struct CallbackRequest: Hashable, Sendable {
    package var number: CallbackID
    package var callee: InstanceID
    /// The endpoints at which the caller, or its host's node, accepts connections.
    package var endpoints: [Endpoint]
    package var time: WallTime

    package init(number: CallbackID, callee: InstanceID, endpoints: [Endpoint], time: WallTime) {
        self.number = number
        self.callee = callee
        self.endpoints = Array(endpoints.prefix(Limits.callEndpointsMaximum))
        self.time = time
    }

    // MARK: Encryption

    private static let prologue = Array("mesh/1 call request".utf8)

    /// Signs the request and encrypts it to the callee's static key.
    ///
    /// - Parameters:
    ///   - caller: the credential of the requesting sidecar.
    ///   - ephemeral: a fresh key pair that is used for this request only.
    package func signAndEncrypt(
        to callee: X25519PublicKey, by caller: Credential, ephemeral: X25519KeyPair
    ) throws(NoiseError) -> [UInt8] {
        let signed = SignedBytes(body: encodedBody(), context: .callRequest, signedBy: caller.signingKey)
            .encoded()
        let issuer = caller.chain.first?.encoded ?? []
        let payload = CBOR.array([.bytes(signed), .bytes(caller.certificate.encoded), .bytes(issuer)])
        var state = HandshakeState(
            pattern: .N, initiator: true, prologue: CallbackRequest.prologue, s: nil, e: ephemeral, rs: callee
        )
        return try state.writeMessage(payload: payload.encoded())
    }

    /// Decrypts a request, and verifies the caller's certificate chain and signature.
    ///
    /// - Parameter keys: the static key pairs that the callee has announced.
    package static func decryptAndVerify(
        _ sealed: [UInt8], by keys: [X25519KeyPair], trusting bundle: TrustBundle, at now: WallTime
    ) throws(CallbackRefusal) -> (CallbackRequest, VerifiedIdentity) {
        guard sealed.count <= Limits.callRequestBytesMaximum else { throw .unreadable }
        let payload = keys.lazy.compactMap { (key) -> [UInt8]? in
            var state = HandshakeState(
                pattern: .N, initiator: false, prologue: prologue, s: key, e: nil, rs: nil)
            return try? state.readMessage(sealed)
        }.first
        guard let payload, let fields = try? CBORFields(array: CBOR(canonical: payload)),
            let signed = try? SignedBytes(canonical: fields.bytes(0)),
            let leaf = fields[1]?.asBytes, let issuer = fields[2]?.asBytes,
            let request = try? CallbackRequest(body: signed.body)
        else { throw .unreadable }
        let verified: VerifiedIdentity
        do {
            let chain = CertificateChain(
                leaf: try Certificate(canonical: leaf), issuer: try Certificate(canonical: issuer))
            verified = try bundle.verify(chain, at: now)
        } catch { throw .untrusted("\(error)") }
        guard signed.isValid(context: .callRequest, signedBy: verified.certificate.signingKey) else {
            throw .untrusted("invalid signature")
        }
        return (request, verified)
    }

    // MARK: Encoding

    private enum CallbackRequestFieldKey {
        static let number: UInt64 = 2
        static let callee: UInt64 = 3
        static let endpoints: UInt64 = 4
        static let time: UInt64 = 5
    }

    private func encodedBody() -> [UInt8] {
        var written = VersionedCBORFields()
        written.known[CallbackRequestFieldKey.number] = .bytes(number.bytes)
        written.known[CallbackRequestFieldKey.callee] = .bytes(callee.bytes)
        written.known[CallbackRequestFieldKey.endpoints] = .byteStrings(endpoints.map(\.packed))
        written.known[CallbackRequestFieldKey.time] = time.item
        return written.encoded()
    }

    init(body: [UInt8]) throws {
        let fields = try VersionedCBORFields(
            canonical: body, of: "call request",
            keys: CallbackRequestFieldKey.number...CallbackRequestFieldKey.time
        )
        .known
        number = try fields.bytes(CallbackRequestFieldKey.number, "number", as: CallbackID.init)
        callee = try fields.bytes(CallbackRequestFieldKey.callee, "callee", as: InstanceID.init)
        time = try fields.wallTime(CallbackRequestFieldKey.time, "time")
        endpoints = try fields.endpoints(CallbackRequestFieldKey.endpoints)
        try fields.require((1...Limits.callEndpointsMaximum).contains(endpoints.count), "endpoints")
    }
}

/// Why a callee refuses to call back.
package enum CallbackRefusal: Error, Equatable, Sendable, CustomStringConvertible {
    case unreadable
    case untrusted(String)
    case otherCallee
    /// The request's timestamp is too far in the past or the future. The value is its distance from the current time.
    case otherTime(milliseconds: Int64)
    case repeated
    case notAccepted(WorkloadName)
    case revoked(WorkloadName)
    case near(Endpoint)
    /// The request names an address that the caller's host doesn't announce as its own.
    case foreign(Endpoint)
    case tooOften

    package var description: String {
        switch self {
        case .unreadable: "the request is malformed, or is for another sidecar"
        case .untrusted(let why): "the caller isn't trusted: \(why)"
        case .otherCallee: "the request is for another instance"
        case .otherTime(let milliseconds):
            "the request is \(milliseconds.magnitude / 1000) s \(milliseconds < 0 ? "old" : "in the future")"
        case .repeated: "duplicate request"
        case .notAccepted(let name): "\(name) isn't accepted here"
        case .revoked(let name): "the certificate of \(name) is revoked"
        case .near(let endpoint):
            "cannot call back to \(endpoint): the address is this host's or link-local"
        case .foreign(let endpoint): "\(endpoint) isn't an address of the caller's host"
        case .tooOften: "too many callback requests"
        }
    }
}

extension Limits {
    package static let callEndpointsMaximum = 3
    /// The maximum size of an encrypted callback request, enough for two certificates and the other fields.
    package static let callRequestBytesMaximum = 2_560
    /// How long a caller waits for the callee's connection after requesting a callback.
    package static let callBackDuration = MonotonicTime.Duration.seconds(5)
    /// The rate limit on callback requests that a callee decrypts: the burst size, and the rate per second.
    package static let callRequestsBurst = 64
    package static let callRequestsPerSecond: UInt64 = 16

    /// The number of callback requests remembered to detect duplicates that arrive by another route. When the set is full, the
    /// older half is dropped.
    static let passedCallsMaximum = 4_096
}

/// A bounded set of recent callback IDs, used to detect duplicate requests.
package struct RecentCallbackIDs: Sendable {
    private var newer: Set<CallbackID> = []
    private var older: Set<CallbackID> = []

    package init() {}

    /// Adds an ID to the set. Returns false if it was already present.
    package mutating func insertIfNew(_ number: CallbackID) -> Bool {
        guard !newer.contains(number), !older.contains(number) else { return false }
        if newer.count >= Limits.passedCallsMaximum / 2 {
            older = newer
            newer = []
        }
        newer.insert(number)
        return true
    }
}
