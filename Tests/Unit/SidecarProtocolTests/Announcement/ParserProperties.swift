// Properties that must hold of every parser here on every input. Fuzz targets and mutation tests call these; each
// ends the process where a property doesn't hold, which is how a fuzzer finds it.

import Primitives
import SeededInput

@testable import Identity
@testable import NodeLogic
@testable import SidecarProtocol
@testable import Workloads

/// The parsers of identity and announcements, as functions that take anything.
enum ParserProperties {
    static let all: [Mutations.Property] =
        [
            ("cbor", cbor), ("certificate", certificate), ("trust-bundle", trustBundle),
            ("announcement", announcement), ("tombstone", tombstone), ("issuer-request", issuerRequest),
            ("issuer-answer", issuerAnswer), ("client-message", clientMessage), ("node-message", nodeMessage),
            ("handshake", handshake), ("policy", policy), ("policy-body", policyBody), ("beacon", beacon),
            ("policy-message", policyMessage), ("policy-key-request", policyKeyRequest),
            ("saved-policy-head", savedPolicyHead), ("program-order", ProgramOrderProperties.check),
            ("user-names", userNames), ("stored-image", ImageProperties.image),
            ("image-name", ImageProperties.name), ("image-user", ImageProperties.user),
        ] + SessionProperties.all + NodeSessionProperties.all + JoinProperties.all

    /// A parsed value encodes to the same bytes: one encoding per value.
    @Sendable static func cbor(_ bytes: [UInt8]) {
        guard let item = try? CBOR(canonical: bytes) else { return }
        precondition(item.encoded() == bytes)
    }

    /// A parsed certificate fits its limits, and encodes to the same bytes.
    @Sendable static func certificate(_ bytes: [UInt8]) {
        guard let certificate = try? Certificate(canonical: bytes) else { return }
        precondition(bytes.count <= Limits.certificateBytesMaximum && certificate.encoded == bytes)
        guard let signed = try? SignedBytes(canonical: bytes) else { preconditionFailure() }
        precondition(certificate.contents.encodedBody() == signed.body)
        precondition(certificate.notBefore < certificate.notAfter)
    }

    /// A bundle has roots, and they are of its domain.
    @Sendable static func trustBundle(_ bytes: [UInt8]) {
        guard let bundle = try? TrustBundle(canonical: bytes) else { return }
        precondition(bundle.encoded == bytes && !bundle.roots.isEmpty && bundle.sequence > 0)
        precondition(bundle.roots.allSatisfy { $0.trustDomain == bundle.trustDomain })
    }

    /// A parsed announcement is announced again as the same body, whoever signs it.
    @Sendable static func announcement(_ bytes: [UInt8]) {
        guard let announcement = try? Announcement(canonical: bytes) else { return }
        let anybody = SigningKeyPair(seed: [UInt8](repeating: 1, count: 32))
        guard let signed = try? SignedBytes(canonical: bytes),
            let again = try? SignedBytes(canonical: announcement.signed(by: anybody))
        else { preconditionFailure() }
        precondition(signed.body == again.body)
        let said = announcement.extensions[TopicBloomFilter.key].flatMap { TopicBloomFilter($0)?.bytes == $0 }
        precondition(said != false || TopicBloomFilter(of: announcement) == .everything)
    }

    /// A request parses only if its own key has signed it.
    @Sendable static func policyKeyRequest(_ bytes: [UInt8]) {
        guard let request = try? PolicyOrOperatorKeyRequest(canonical: bytes) else { return }
        precondition(bytes.count <= Limits.certificateBytesMaximum)
        guard let signed = try? SignedBytes(canonical: bytes) else { preconditionFailure() }
        precondition(signed.isValid(context: .policyKeyRequest, signedBy: request.key))
    }

    /// A parsed value encodes to the same bytes.
    @Sendable static func savedPolicyHead(_ bytes: [UInt8]) {
        guard let saved = try? SavedPolicyHead(canonical: bytes) else { return }
        precondition(saved.encoded() == bytes && bytes.count <= Limits.savedPolicyHeadBytesMaximum)
    }

    /// Whatever root's file says, a user without a line of it has nobody else's names.
    @Sendable static func userNames(_ bytes: [UInt8]) {
        guard
            let names = try? UserWorkloadRules(
                parsing: String(decoding: bytes, as: UTF8.self), accounts: [1: "ann"]),
            !bytes.contains(UInt8(ascii: "*")), !bytes.contains(UInt8(ascii: "2")),
            let web = try? WorkloadName(namespace: "shop", name: "web")
        else { return }
        precondition(!names.permits(web, userID: 2))
    }

    @Sendable static func tombstone(_ bytes: [UInt8]) {
        guard let tombstone = try? Tombstone(canonical: bytes) else { return }
        precondition(tombstone.certificateHash.count == 32)
    }

    /// A request parses only if its own key has signed it.
    @Sendable static func issuerRequest(_ bytes: [UInt8]) {
        guard let request = try? IssuerRequest(canonical: bytes) else { return }
        guard let signed = try? SignedBytes(canonical: bytes) else { preconditionFailure() }
        precondition(signed.isValid(context: .certificateRequest, signedBy: request.signingKey))
    }

    @Sendable static func issuerAnswer(_ bytes: [UInt8]) {
        guard case .issued(let issued)? = try? IssuerResponse(canonical: bytes) else { return }
        precondition(issued.chain.leaf.contents.staticKey != nil)
    }

    /// A parsed message survives encoding and parsing again.
    @Sendable static func clientMessage(_ bytes: [UInt8]) {
        guard let message = try? ClientMessage(canonical: bytes) else { return }
        precondition((try? ClientMessage(canonical: message.encoded())) == message)
    }

    @Sendable static func nodeMessage(_ bytes: [UInt8]) {
        guard let message = try? NodeMessage(canonical: bytes) else { return }
        precondition((try? NodeMessage(canonical: message.encoded())) == message)
    }

    /// A parsed policy fits its limits, encodes to the same bytes, and can be used for decisions.
    @Sendable static func policy(_ bytes: [UInt8]) {
        guard let policy = try? SignedPolicy(canonical: bytes) else { return }
        precondition(policy.encoded == bytes && bytes.count <= Limits.policyBytesMaximum)
        policyBody(policy.document.encodedBody())
    }

    /// The same property for the signed body, which mutations of the whole seldom reach.
    @Sendable static func policyBody(_ bytes: [UInt8]) {
        guard let document = try? PolicyDocument(body: bytes) else { return }
        precondition(
            document.encodedBody() == bytes && document.firstInvalidField == nil && document.epoch > 0)
        let policy = CompiledPolicy(document, head: .initial(of: document.trustDomain))
        _ = document.problems
        let subject = PolicySubject(try! WorkloadName(namespace: "default", name: "web"))
        for time in [document.issuedAt, WallTime(milliseconds: .min), WallTime(milliseconds: .max)] {
            let question = PolicyQuery(from: subject, to: subject, port: ServicePort(80, .tcp))
            let verdict = policy.verdict(question, at: WallAndSteadyTime(time))
            precondition(verdict.isAllowed == (verdict.reason == .finished))
            if let next = policy.nextTimeBoundary(after: time) { precondition(next > time) }
        }
    }

    @Sendable static func beacon(_ bytes: [UInt8]) {
        guard let beacon = try? FreshnessBeacon(canonical: bytes) else { return }
        precondition(bytes.count <= Limits.beaconBytesMaximum && beacon.keyID.count == 16)
    }

    /// A parsed message survives encoding and parsing again, and a part lies within its policy.
    @Sendable static func policyMessage(_ bytes: [UInt8]) {
        guard let item = try? CBOR(canonical: bytes), let message = try? PolicyMessage(item) else { return }
        precondition((try? PolicyMessage(message.item)) == message)
        if case .part(let part) = message {
            precondition(Int(part.offset) + part.bytes.count <= Int(part.total))
            precondition(!part.bytes.isEmpty && part.total <= Limits.policyBytesMaximum)
        }
    }

    /// A first message that is refused changes nothing.
    @Sendable static func handshake(_ bytes: [UInt8]) {
        func pair(_ byte: UInt8) -> X25519KeyPair {
            X25519KeyPair(secret: [UInt8](repeating: byte, count: 32))
        }
        var responder = HandshakeState(
            pattern: .XK, initiator: false, prologue: [], s: pair(1), e: pair(2), rs: nil)
        let before = responder.handshakeHash
        if (try? responder.readMessage(bytes)) == nil {
            precondition(responder.handshakeHash == before && !responder.isOurTurn)
        }
    }
}
