// An operator's order: a workload is to run, or no longer, or a host has another duty.
//
//     [ [body, signature], certificate ]          for the domain; both parts as byte strings
//     [ [body, signature], certificate, seal ]    its outline, with the whole order sealed (`OrderSealing`)
//     [ time, subject ]                           for the host where it was typed, which needs no key
//
// The certificate is of the kind `placement`: a root has signed it, and it names the workloads that its key may place.
// The domain's orders lie in a state that every host can write. So each host believes them by their signature alone, and
// never takes an older one for a newer.

import Identity
import Primitives

package struct PlacementOrder: Hashable, Sendable {
    package enum Subject: Hashable, Sendable {
        /// - turn: another number starts its programs anew.
        indirect case run(WorkloadSpec, isStopped: Bool, turn: UInt64)
        case remove(WorkloadName)
        /// `open`, `cordoned` or `drained`, and labels that `hosts:` can name.
        case host(String, duty: String, labels: [String: String])
    }

    /// Nil in an order for one host alone.
    package var domain: TrustDomainID?
    /// To the millisecond, and later than that of each order which its author knew. So it is the order's number, too.
    package var issuedAt: WallTime
    package var subject: Subject
    /// Nil in orders of earlier releases.
    package var origin: Origin?
    /// It stops the workload for a moment only: published ports stay open, and new connections wait. For a domain alone.
    package var isPause = false

    package struct Origin: Hashable, Sendable {
        /// Where it was typed.
        package var host: String
        /// For each host, the number of the last order from there that went before this one.
        package fileprivate(set) var predecessors: [String: WallTime] = [:]

        /// - Parameter last: the order that the new one replaces.
        package init(host: String, after last: PlacementOrder?) {
            self.host = host
            guard let last, let origin = last.origin else { return }
            predecessors = origin.predecessors
            predecessors[origin.host] = last.issuedAt
        }
    }

    package init(domain: TrustDomainID?, issuedAt: WallTime, subject: Subject) {
        (self.domain, self.issuedAt, self.subject) = (domain, issuedAt, subject)
    }

    /// Under which it lies in the state.
    package var key: String {
        switch subject {
        case .run(let spec, _, _): PlacementOrder.key(of: spec.workload)
        case .remove(let name): PlacementOrder.key(of: name)
        case .host(let name, _, _): PlacementOrder.key(ofHost: name)
        }
    }

    package static func key(of workload: WorkloadName) -> String { "order:run/\(workload)" }
    package static func key(ofHost host: String) -> String { "order:host/\(host)" }
    package static let keyPrefix = "order:"
    /// Before the key of an order, for the one that held before the last change of the spec.
    package static let formerPrefix = "former:"
    /// Of a host that was taken out of the domain: what it said until then counts no more.
    package static let removedDuty = "removed"

    package var version: UInt64 {
        guard case .run(let spec, _, let turn) = subject else { return 0 }
        return spec.version(turn: turn)
    }

    /// Nil where no workload is to run by it.
    package var spec: WorkloadSpec? { if case .run(let spec, _, _) = subject { spec } else { nil } }

    /// The number of its fallback: the former spec, signed beforehand as the next order. A host on which the new version fails
    /// before it has proved itself puts that in force, and needs no key for it.
    package var fallbackTime: WallTime { issuedAt + .milliseconds(1) }

    /// Whether it replaces another one that its author didn't know of.
    package func overrides(_ other: PlacementOrder) -> Bool {
        guard let origin, let host = other.origin?.host, host != origin.host, changesSpec(of: other) else {
            return false
        }
        return origin.predecessors[host].map { $0 < other.issuedAt } ?? true
    }

    /// Whether it says something else than another one, apart from stops, restarts and moves of its home.
    package func changesSpec(of other: PlacementOrder) -> Bool {
        guard let new = spec, let old = other.spec else { return subject != other.subject }
        var place = new.place
        (place.home, place.data.epoch) = (old.place.home, old.place.data.epoch)
        place.data.leaseOrigin = old.place.data.leaseOrigin
        return new.version(turn: 0) != old.version(turn: 0) || place != old.place || new.needs != old.needs
            || new.published != old.published
    }
}

/// The hosts that an order is for.
package enum OrderScope: String, Hashable, Sendable, CaseIterable {
    /// The one where it was typed.
    case host
    case domain
}

// MARK: - Encoding

extension PlacementOrder {
    private enum Key {
        static let domain: UInt64 = 2
        static let issuedAt: UInt64 = 3
        static let subject: UInt64 = 4
        /// Passed over by hosts that don't know it.
        static let origin: UInt64 = 64
        static let isPause: UInt64 = 140
    }

    package func signed(by key: SigningKeyPair, certificate: Certificate) -> [UInt8] {
        var fields = VersionedFields()
        fields.known[Key.domain] = domain.map { .bytes($0.bytes) }
        fields.known[Key.issuedAt] = .unsigned(UInt64(clamping: issuedAt.milliseconds))
        fields.known[Key.subject] = subject.item
        fields.known[Key.origin] = origin.map { origin in
            let pairs = origin.predecessors.map {
                CBOR.Pair(.text($0), .unsigned(UInt64(clamping: $1.milliseconds)))
            }
            return .array([.text(origin.host), .map(pairs)])
        }
        if isPause { fields.known[Key.isPause] = .bool(true) }
        let signed = SignedBytes(body: fields.encoded(), context: .placementOrder, signedBy: key)
        return CBOR.array([.bytes(signed.encoded()), .bytes(certificate.encoded)]).encoded()
    }

    /// The same order by another key, and no later than that key needs: a change that is on its way still replaces it.
    package func signedAnew(by key: SigningKeyPair, certificate: Certificate, in bundle: TrustBundle)
        -> [UInt8]
    {
        var order = self
        let root = bundle.root(of: certificate) ?? certificate
        order.domain = bundle.id
        order.issuedAt = max(issuedAt + .milliseconds(1), certificate.notBefore, root.notBefore)
        return order.signed(by: key, certificate: certificate)
    }

    /// As an order for one host is sent and stored.
    package func unsigned() -> [UInt8] {
        CBOR.array([.unsigned(UInt64(clamping: issuedAt.milliseconds)), subject.item]).encoded()
    }

    package init(unsigned bytes: [UInt8]) throws(CBORError) {
        guard case .array(let parts) = try CBOR(canonical: bytes), parts.count >= 2,
            case .unsigned(let time) = parts[0], time <= Limits.wallTimeMaximum
        else { throw .unexpected(field: "order") }
        self.init(domain: nil, issuedAt: WallTime(milliseconds: Int64(time)), subject: try Subject(parts[1]))
    }

    /// An order of either scope that this host's runner has accepted, and so verified.
    package init?(accepted bytes: [UInt8]) {
        guard case .array(let parts)? = try? CBOR(canonical: bytes), case .bytes(let first)? = parts.first
        else {
            try? self.init(unsigned: bytes)
            return
        }
        guard let signed = try? SignedBytes(canonical: first) else { return nil }
        try? self.init(body: signed.body)
    }

    /// The one beside an order: whose key has signed it, and by which root.
    package static func certificate(of bytes: [UInt8]) -> Certificate? {
        guard case .array(let parts)? = try? CBOR(canonical: bytes), (2...3).contains(parts.count),
            case .bytes(let certificate) = parts[1]
        else { return nil }
        return try? Certificate(canonical: certificate)
    }

    /// What it says, where the domain stands by it.
    ///
    /// - Parameter revoked: ids of the keys that the policy in force revokes, whenever they have signed.
    package init(
        canonical bytes: [UInt8], verifiedBy bundle: TrustBundle, but revoked: Set<[UInt8]> = []
    ) throws(PlacementOrderError) {
        let signed: SignedBytes
        let certificateBytes: [UInt8]
        do throws(CBORError) {
            guard case .array(let parts) = try CBOR(canonical: bytes), (2...3).contains(parts.count),
                case .bytes(let first) = parts[0], case .bytes(let second) = parts[1]
            else { throw .unexpected(field: "placement order") }
            (signed, certificateBytes) = (try SignedBytes(canonical: first), second)
            try self.init(body: signed.body)
            guard parts.count == 2 || spec?.isOutline == true else { throw .unexpected(field: "seal") }
        } catch { throw .malformed }
        guard let certificate = try? Certificate(canonical: certificateBytes) else { throw .malformed }
        guard domain == bundle.id, certificate.trustDomain == bundle.trustDomain else { throw .otherDomain }
        guard certificate.kind == .placement,
            let root = bundle.root(of: certificate),
            signed.isValid(context: .placementOrder, signedBy: certificate.signingKey)
        else { throw .notSigned }
        guard !certificate.revocableKeyIDs.contains(where: { revoked.contains($0) }) else { throw .revoked }
        for certificate in [root, certificate] {
            // An outline may be signed long after its order, by a younger key.
            guard issuedAt >= certificate.notBefore || spec?.isOutline == true,
                issuedAt < certificate.notAfter
            else { throw .outOfTime }
        }
        let isPermitted =
            switch subject {
            case .run(let spec, _, _): certificate.contents.names.contains { $0.matches(spec.workload) }
            case .remove(let name): certificate.contents.names.contains { $0.matches(name) }
            // Whoever may place everything also says what hosts are for.
            case .host: certificate.contents.names.contains(IdentityPattern(namespace: .any, name: .any))
            }
        guard isPermitted else { throw .notPermitted }
    }

    private init(body: [UInt8]) throws(CBORError) {
        let fields: CBORFields
        do {
            fields = try VersionedFields(
                canonical: body, of: "placement order", keys: Key.domain...Key.subject,
                later: [Key.origin, Key.isPause]
            )
            .known
        } catch { throw .unexpected(field: "placement order") }
        let milliseconds = try fields.unsigned(Key.issuedAt, "issued at")
        guard let domain = TrustDomainID(try fields.bytes(Key.domain, "domain", count: 32)),
            milliseconds <= Limits.wallTimeMaximum
        else { throw .unexpected(field: "domain") }
        self.init(
            domain: domain, issuedAt: WallTime(milliseconds: Int64(milliseconds)),
            subject: try Subject(fields[Key.subject] ?? .null))
        isPause = fields[Key.isPause] == .bool(true)
        guard case .array(let parts)? = fields[Key.origin], parts.count >= 2, case .text(let host) = parts[0],
            case .map(let pairs) = parts[1]
        else { return }
        origin = Origin(host: host, after: nil)
        for pair in pairs {
            guard case .text(let host) = pair.key, case .unsigned(let time) = pair.value,
                time <= Limits.wallTimeMaximum
            else { throw .unexpected(field: "predecessors") }
            origin?.predecessors[host] = WallTime(milliseconds: Int64(time))
        }
    }
}

extension PlacementOrder.Subject {
    fileprivate var item: CBOR {
        switch self {
        case .run(let spec, let isStopped, let turn):
            // Earlier releases refuse an outline, and so never start one.
            .array([
                .unsigned(spec.isOutline ? 4 : 1), .bytes(spec.encoded()), .bool(isStopped), .unsigned(turn),
            ])
        case .remove(let name): .array([.unsigned(2), .text(name.namespace), .text(name.name)])
        case .host(let name, let duty, let labels):
            .array([
                .unsigned(3), .text(name), .text(duty),
                .map(labels.map { CBOR.Pair(.text($0.key), .text($0.value)) }),
            ])
        }
    }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        guard case .array(let parts) = item else { throw .unexpected(field: "subject") }
        switch (parts.first, parts.count) {
        case (.unsigned(1), 4), (.unsigned(4), 4):
            guard case .bytes(let bytes) = parts[1], let spec = try? WorkloadSpec(canonical: bytes),
                case .bool(let isStopped) = parts[2], case .unsigned(let turn) = parts[3]
            else { throw .unexpected(field: "wish") }
            self = .run(spec, isStopped: isStopped, turn: turn)
        case (.unsigned(2), 3):
            guard case .text(let namespace) = parts[1], case .text(let name) = parts[2],
                let workload = try? WorkloadName(namespace: namespace, name: name)
            else { throw .unexpected(field: "name") }
            self = .remove(workload)
        case (.unsigned(3), 4):
            guard case .text(let name) = parts[1], case .text(let duty) = parts[2] else {
                throw .unexpected(field: "host")
            }
            self = .host(name, duty: duty, labels: try CertificateContents.labels(parts[3]))
        default: throw .unexpected(field: "subject")
        }
    }
}

/// Why a host doesn't follow an order, and what to do.
package enum PlacementOrderError: Error, Equatable, Sendable, CustomStringConvertible {
    case malformed
    case otherDomain
    case notSigned
    case outOfTime
    case notPermitted
    case revoked

    package var description: String {
        switch self {
        case .malformed: "it is damaged, or of a later version; install the same mesh on all hosts"
        case .otherDomain: "it is of another trust domain; apply it here again"
        case .notSigned:
            "no operator's key of this domain has signed it; apply it where there is one (mesh trust operator-key)"
        case .outOfTime: "its key wasn't certified at that time; renew it by mesh trust operator-key"
        case .notPermitted:
            "its key may not place that name; make one for more by mesh trust operator-key --for"
        case .revoked:
            "its key was revoked, with the host on which it lay or by itself; apply it on another host"
        }
    }
}

extension Limits {
    /// For so long after an order its version may prove itself, and its fallback may come into force.
    package static let trialSpan = MonotonicTime.Span.seconds(600)
}
