// Requests about the domain's other hosts, which the node and commands such as `mesh invite` send to the issuer over its Unix socket.
//
// Each is encoded as an array of a kind and its fields. The issuer refuses them from any user other than its own and root.

import Identity
import Primitives

package enum HostAdminRequest: Hashable, Sendable {
    /// Creates an invitation with which new hosts can join the domain.
    ///
    /// - Parameters:
    ///   - proof: the hash of `InvitationSecret.proof`, a value derived from the invitation's secret.
    ///   - names: the workloads that the invited hosts may run.
    ///   - hosts: the number of hosts that may join.
    ///   - manages: whether the invited hosts become managers (hosts that may deploy, invite and remove hosts), up to the limit
    ///     on managers.
    case invite(
        proof: [UInt8], names: [IdentityPattern], for: MonotonicTime.Duration, hosts: Int = 1,
        manages: Bool = false)
    /// Admits a joining host that has proved that it knows the join token.
    case admit(proof: [UInt8], JoinRequest)
    /// Asks whether this host's certificate authority needs another host to renew its certificate. The reply is `request`, with a
    /// certificate request, or `done`.
    case renewal
    /// Obtains this host's certificates for deploying workloads and signing policies, if any is due. The reply is `request` if
    /// another host must sign one, and otherwise `done`.
    case operating
    /// Signs an `IssuerCertificateRequest` or `PolicyOrOperatorKeyRequest` from a host that has already joined. The reply is
    /// `certificate`, or `done` if this host leaves the request to another host or the request offers a root key.
    ///
    /// - Parameter shown: the certificate of the requesting host's certificate authority, from the handshake.
    case renew(request: [UInt8], shown: [UInt8]? = nil)
    /// Installs a new certificate for this host's certificate authority, for its key for deploying, or for its key for signing
    /// policies.
    case take(certificate: [UInt8])
    /// Removes a host from this manager's register of hosts, for `mesh hosts remove`.
    case remove(host: String)
    /// Invalidates all join tokens that this host has created.
    case endInvitations
    /// Lets `host` become a manager, which may deploy, invite and remove hosts. Takes effect as soon as `host` offers its own
    /// root key. Used by `mesh hosts promote`.
    case promote(host: String)
    /// Asks whether this host has a root key to offer in order to become a manager. The reply is `request` or `done`.
    case offer
    /// Applies signed changes to the set of manager hosts, as received from neighboring nodes. In some changes a host makes
    /// itself a manager; `takeovers` lists the IDs of those that the node accepts.
    case learn(statements: [[UInt8]], takeovers: [[UInt8]])
    /// Removes the root keys whose IDs are in `roots` from the domain. Certificates that they issued for the keys in `keeping`
    /// stay valid.
    case end(roots: [[UInt8]], host: String, keeping: [[UInt8]])
    /// Makes this host a manager without another host's approval, unless it already is one. Also obtains this host's missing
    /// certificates for deploying and for signing policies.
    case takeOver
    /// Confirms the code given to `mesh hosts accept`.
    case confirm(code: String)
    /// Creates a token with which containers join the domain without being hosts. `proof` is the hash of `InvitationSecret.proof`.
    case inviteGuests(proof: [UInt8], names: [IdentityPattern], for: MonotonicTime.Duration)
    case cancelGuests(tokenID: [UInt8])
    /// Signs the public record of a token that this host created for containers to join with. The record is for sharing with
    /// other hosts. The reply is `guestToken`.
    case shareGuestToken(tokenID: [UInt8], verifier: SigningPublicKey, addresses: [SharedGuestToken.Address])
    /// Signs a certificate for a container that joins without being a host. `request` is a `GuestJoinRequest`, and `token` is a
    /// `SharedGuestToken` that any manager host may have created. The reply is `certificate`.
    case certifyGuest(token: [UInt8], request: [UInt8])

    package func encoded() -> [UInt8] {
        let items: [CBOR] =
            switch self {
            case .invite(let proof, let names, let duration, let hosts, let manages):
                [
                    .unsigned(MessageTag.invite), .bytes(proof), .texts(names.map(\.description)),
                    .unsigned(duration.milliseconds),
                ] + HostAdminRequest.encodedInviteOptions(hosts, manages)
            case .admit(let proof, let request):
                [.unsigned(MessageTag.admit), .bytes(proof), .bytes(request.encoded())]
            case .renewal: [.unsigned(MessageTag.renewal)]
            case .operating: [.unsigned(MessageTag.operating)]
            case .renew(let request, nil): [.unsigned(MessageTag.renew), .bytes(request)]
            case .renew(let request, let shown?):
                [.unsigned(MessageTag.renew), .bytes(request), .bytes(shown)]
            case .take(let certificate): [.unsigned(MessageTag.take), .bytes(certificate)]
            case .remove(let host): [.unsigned(MessageTag.remove), .text(host)]
            case .endInvitations: [.unsigned(MessageTag.endInvitations)]
            case .promote(let host): [.unsigned(MessageTag.promote), .text(host)]
            case .offer: [.unsigned(MessageTag.offer)]
            case .learn(let statements, let takeovers):
                [.unsigned(MessageTag.learn), .byteStrings(statements), .byteStrings(takeovers)]
            case .end(let roots, let host, let keys):
                [.unsigned(MessageTag.end), .byteStrings(roots), .text(host), .byteStrings(keys)]
            case .takeOver: [.unsigned(MessageTag.takeOver)]
            case .confirm(let code): [.unsigned(MessageTag.confirm), .text(code)]
            case .inviteGuests(let proof, let names, let life):
                [
                    .unsigned(MessageTag.inviteGuests), .bytes(proof), .texts(names.map(\.description)),
                    .unsigned(life.milliseconds),
                ]
            case .cancelGuests(let id): [.unsigned(MessageTag.cancelGuests), .bytes(id)]
            case .shareGuestToken(let id, let verifier, let addresses):
                [
                    .unsigned(MessageTag.shareGuestToken), .bytes(id), .bytes(verifier.bytes),
                    .array(addresses.map(\.item)),
                ]
            case .certifyGuest(let token, let request):
                [.unsigned(MessageTag.certifyGuest), .bytes(token), .bytes(request)]
            }
        return CBOR.array(items).encoded()
    }

    private static func encodedInviteOptions(_ hosts: Int, _ manages: Bool) -> [CBOR] {
        if manages { return [.unsigned(UInt64(hosts)), .bool(true)] }
        return hosts == 1 ? [] : [.unsigned(UInt64(hosts))]
    }

    private enum MessageTag {
        static let invite: UInt64 = 32
        static let admit: UInt64 = 33
        static let renewal: UInt64 = 34
        static let renew: UInt64 = 35
        static let take: UInt64 = 36
        static let remove: UInt64 = 37
        static let endInvitations: UInt64 = 38
        static let operating: UInt64 = 48
        static let promote: UInt64 = 49
        static let offer: UInt64 = 50
        static let learn: UInt64 = 51
        static let end: UInt64 = 52
        static let takeOver: UInt64 = 53
        static let confirm: UInt64 = 54
        static let inviteGuests: UInt64 = 55
        static let cancelGuests: UInt64 = 56
        static let shareGuestToken: UInt64 = 57
        static let certifyGuest: UInt64 = 58
    }

    /// Decodes a request. Returns nil if the message is malformed or of another kind, such as a certificate request.
    package init?(canonical bytes: [UInt8]) {
        guard let order = try? HostAdminRequest(reading: bytes) else { return nil }
        self = order
    }

    private init(reading bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeNodeMessage(bytes, of: "order")
        switch kind {
        case MessageTag.invite:
            let life = min(try fields.unsigned(2, "life"), Limits.invitationLife.milliseconds)
            let hosts = fields.count > 3 ? try fields.unsigned(3, "hosts") : 1
            try fields.require((1...UInt64(Limits.invitationHostsMaximum)).contains(hosts), "hosts")
            self = .invite(
                proof: try fields.bytes(0, "proof", count: 32), names: try fields.identityPatterns(1),
                for: .milliseconds(life), hosts: Int(hosts), manages: fields.isTrue(4))
        case MessageTag.admit:
            self = .admit(
                proof: try fields.bytes(0, "proof", count: 32),
                try JoinRequest(
                    canonical: try fields.bytes(1, "request", maximum: Limits.joinMessageBytesMaximum)))
        case MessageTag.inviteGuests:
            self = try .inviteGuests(
                proof: fields.bytes(0, "proof", count: 32), names: fields.identityPatterns(1),
                for: fields.duration(2, "life", maximum: Limits.guestTokenLife))
        case MessageTag.cancelGuests:
            self = .cancelGuests(tokenID: try fields.bytes(0, "token ID", count: 16))
        case MessageTag.shareGuestToken:
            self = try .shareGuestToken(
                tokenID: fields.bytes(0, "token ID", count: 16),
                verifier: fields.bytes(1, "verifier", as: SigningPublicKey.init),
                addresses: fields.list(
                    2, atMost: Limits.guestAddressesMaximum, as: SharedGuestToken.Address.init))
        case MessageTag.certifyGuest:
            self = try .certifyGuest(token: fields.bytes(0, "token"), request: fields.bytes(1, "request"))
        case MessageTag.renewal: self = .renewal
        case MessageTag.operating: self = .operating
        case MessageTag.renew:
            self = .renew(
                request: try fields.bytes(0, "trust request", maximum: Limits.certificateBytesMaximum),
                shown: fields.count > 1
                    ? try fields.bytes(1, "issuer", maximum: Limits.certificateBytesMaximum) : nil)
        case MessageTag.take:
            self = .take(
                certificate: try fields.bytes(0, "certificate", maximum: Limits.certificateBytesMaximum))
        case MessageTag.remove:
            self = .remove(host: try fields.text(0, "host", maximum: Limits.nameBytesMaximum))
        case MessageTag.endInvitations: self = .endInvitations
        case MessageTag.promote:
            self = .promote(host: try fields.text(0, "host", maximum: Limits.nameBytesMaximum))
        default: self = try HostAdminRequest.decodeManagerRequest(kind, fields)
        }
    }

    private static func decodeManagerRequest(_ kind: UInt64, _ fields: CBORFields) throws(CBORError)
        -> HostAdminRequest
    {
        let count = Limits.managerStatementsMaximum
        switch kind {
        case MessageTag.offer: return .offer
        case MessageTag.learn:
            return .learn(
                statements: try fields.byteStrings(
                    0, "statements", count: count, bytes: Limits.managerStatementBytesMaximum),
                takeovers: try fields.byteStrings(1, "takeovers", count: count, bytes: 16))
        case MessageTag.end:
            return .end(
                roots: try fields.byteStrings(0, "roots", count: count, bytes: 16),
                host: try fields.text(1, "host", maximum: Limits.nameBytesMaximum),
                keeping: try fields.byteStrings(2, "keys", count: Limits.managerKeptMaximum, bytes: 16))
        case MessageTag.takeOver: return .takeOver
        case MessageTag.confirm:
            return .confirm(code: try fields.text(0, "code", maximum: Limits.nameBytesMaximum))
        default: throw .unexpected(field: "order")
        }
    }
}

package enum HostAdminReply: Hashable, Sendable {
    case done
    /// The host was admitted. `isLast` is true if no further host may use the same join token.
    case admitted(JoinAnswer, isLast: Bool = false)
    /// A signed `IssuerCertificateRequest` or `PolicyOrOperatorKeyRequest`, to be sent to a host that has a root key.
    case request([UInt8])
    case certificate([UInt8])
    /// An encoded `SharedGuestToken`.
    case guestToken([UInt8])
    /// The request was refused. The text gives the problem, normally followed by a semicolon and the remedy.
    case refused(String)

    package func encoded() -> [UInt8] {
        let items: [CBOR] =
            switch self {
            case .done: [.unsigned(32)]
            case .admitted(let answer, let isLast):
                [.unsigned(33), .bytes(answer.encoded())] + (isLast ? [.bool(true)] : [])
            case .refused(let reason): [.unsigned(34), .text(reason)]
            case .request(let request): [.unsigned(35), .bytes(request)]
            case .certificate(let certificate): [.unsigned(36), .bytes(certificate)]
            case .guestToken(let token): [.unsigned(37), .bytes(token)]
            }
        return CBOR.array(items).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeNodeMessage(bytes, of: "reply")
        switch kind {
        case 32: self = .done
        case 33:
            self = .admitted(
                try JoinAnswer(
                    canonical: try fields.bytes(0, "answer", maximum: Limits.joinMessageBytesMaximum)),
                isLast: fields.isTrue(1))
        case 34: self = .refused(try fields.text(0, "reason", maximum: Limits.logLineBytesMaximum))
        case 35:
            self = .request(try fields.bytes(0, "request", maximum: Limits.certificateBytesMaximum))
        case 36:
            self = .certificate(try fields.bytes(0, "certificate", maximum: Limits.certificateBytesMaximum))
        case 37: self = .guestToken(try fields.bytes(0, "token"))
        default: throw .unexpected(field: "reply")
        }
    }
}
