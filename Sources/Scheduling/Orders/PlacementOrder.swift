// A deployment order from an operator: run, stop or remove a workload, or change a host's scheduling status.
//
// An order has one of three encodings:
//
//   [ [body, signature], certificate ]         for the whole domain; both parts are byte strings
//   [ [body, signature], certificate, seal ]   a redacted body, with the whole order encrypted in `seal` (`DeploymentOrderEncryptor`)
//   [ time, subject, options… ]                unsigned, and only for the host where the order was issued
//
// The certificate is of the kind `placement`, is signed by a root, and names the workloads that its key may deploy. The domain's
// orders are kept in a shared store that every host can write. So each host trusts an order only by its signature, and doesn't
// replace a newer order with an older one, unless the newer order's signing key was revoked.

import Identity
import Primitives
import Workloads

package struct PlacementOrder: Hashable, Sendable {
    package enum DeploymentAction: Hashable, Sendable {
        /// Runs the workload, or keeps it stopped. `turn` is a restart counter: changing it restarts the workload's programs.
        indirect case run(WorkloadSpec, isStopped: Bool, turn: UInt64)
        case remove(WorkloadName)
        /// Sets a host's scheduling status (`open`, `cordoned`, `drained` or `removed`), and the labels that `hosts:` can select.
        case host(String, duty: String, labels: [String: String])
    }

    /// The trust domain that the order applies to, or nil if it is only for the local host.
    package var domain: TrustDomainID?
    /// The time at which the order was issued, in milliseconds. The `mesh` command chooses a time later than that of the last
    /// order with the same key on its host, so the time also serves as a sequence number.
    package var issuedAt: WallTime
    package var subject: DeploymentAction
    /// The host that issued the order and the orders that preceded it. Nil in orders for a single host, and in orders of earlier
    /// releases.
    package var origin: IssueHistory?
    /// Whether the workload is stopped only temporarily, until a `mesh` command has finished. Meanwhile the workload's published
    /// ports stay open, and new connections wait.
    package var isPause = false
    /// Overrides the spec's stop timeout for the instances that this order stops. With 0, they get SIGKILL immediately.
    package var stopTimeout: MonotonicTime.Duration?
    /// Whether the workload is stopped and this version has never been started.
    package var isUnstarted: Bool = false
    /// Whether a workload's single instance should restart on its current host, so that the changes it has made to the image's
    /// files are preserved. A disruption budget may still move the instance. Applies only to domain-wide orders.
    package var restartsInPlace: Bool = false
    /// Set in an order from `mesh hosts remove`: the key ID of the removed host's certificate authority. The host's name alone
    /// isn't enough, because another machine may reuse the name later.
    package var hostKeyID: [UInt8]?
    /// Set in an order that removes a host: the time at which the `mesh-runner` process last started on that host, if known. The
    /// time is from the removed host's clock, which may have been months ahead.
    package var hostRun: UInt64?

    /// If this order removes a lost host, the removal applies to each `mesh-runner` process that started there at or before this
    /// time. In milliseconds since 1970.
    package var lostHostCutoffMilliseconds: UInt64 {
        max(UInt64(clamping: issuedAt.milliseconds), hostRun ?? 0)
    }

    package struct IssueHistory: Hashable, Sendable {
        /// The host on which the order was issued.
        package var host: String
        /// Maps each host that issued a predecessor of this order to the time of the last predecessor that the host issued.
        package fileprivate(set) var predecessors: [String: WallTime] = [:]

        /// Creates the history for a new order that `host` issues to replace the order `last`.
        package init(host: String, after last: PlacementOrder?) {
            self.host = host
            guard let last, let origin = last.origin else { return }
            predecessors = origin.predecessors
            predecessors[origin.host] = last.issuedAt
        }
    }

    package init(domain: TrustDomainID?, issuedAt: WallTime, subject: DeploymentAction) {
        self.domain = domain
        self.issuedAt = issuedAt
        self.subject = subject
    }

    /// The order's key in the shared state.
    package var key: String {
        switch subject {
        case .run(let spec, _, _): PlacementOrder.storeKey(of: spec.workload)
        case .remove(let name): PlacementOrder.storeKey(of: name)
        case .host(let name, _, _): PlacementOrder.storeKey(ofHost: name)
        }
    }

    package static func storeKey(of workload: WorkloadName) -> String { "order:run/\(workload)" }
    package static func storeKey(ofHost host: String) -> String { "order:host/\(host)" }
    package static let keyPrefix = "order:"
    /// The prefix of the store key for a workload's previous deployment order, which was in effect before the spec last changed.
    package static let formerPrefix = "former:"
    /// The scheduling status that marks a host as removed from the domain. Any status reports that the host published earlier no
    /// longer apply.
    package static let removedDuty = "removed"

    package var version: UInt64 {
        guard case .run(let spec, _, let turn) = subject else { return 0 }
        return spec.versionHash(restartCount: turn)
    }

    /// The workload's spec, or nil if the order removes a workload or concerns a host.
    package var spec: WorkloadSpec? { subject.spec }

    /// The issue time of the rollback order, which is signed in advance and restores the workload's previous version. If the new
    /// version fails during its trial period, a host can activate the rollback order without a signing key.
    package var fallbackTime: WallTime { issuedAt + .milliseconds(1) }

    /// Returns whether the order concerns a different machine that previously had this host's name.
    package func isForEarlierHostWithSameName(currentIssuerKeyID issuerKeyID: [UInt8]) -> Bool {
        hostKeyID.map { $0 != issuerKeyID } ?? false
    }

    /// Returns whether `current` is the order that this order was meant to replace.
    ///
    /// - Parameter digest: the `subject.digest` of the order to be replaced. Encoded bytes and issue times can't be compared
    ///   instead, because both change when an order is encrypted or signed again.
    package func isReplacingExpectedOrder(_ current: PlacementOrder?, expectedDigest digest: UInt64) -> Bool {
        (current?.subject.digest ?? 0) == digest
    }

    /// Returns whether this order would overwrite a concurrent change. That is the case if `other` configures the workload
    /// differently, was issued on another host, and was unknown to the host that issued this order.
    package func overwritesConcurrentSpecChange(_ other: PlacementOrder) -> Bool {
        guard let origin, let host = other.origin?.host, host != origin.host, hasDifferentSpec(from: other)
        else {
            return false
        }
        return origin.predecessors[host].map { $0 < other.issuedAt } ?? true
    }

    /// Returns whether this order and `other` differ in the workload's version hash, placement, dependencies or published ports.
    /// Stopping the workload, restarting it or moving its volumes to another host doesn't count as a difference.
    package func hasDifferentSpec(from other: PlacementOrder) -> Bool {
        guard let new = spec, let old = other.spec else { return subject != other.subject }
        var placement = new.placement
        placement.home = old.placement.home
        placement.data.epoch = old.placement.data.epoch
        placement.data.leaseOrigin = old.placement.data.leaseOrigin
        placement.data.homeMachine = old.placement.data.homeMachine
        placement.data.group = old.placement.data.group
        placement.data.takeoverSession = old.placement.data.takeoverSession
        return new.versionHash(restartCount: 0) != old.versionHash(restartCount: 0)
            || placement != old.placement
            || new.needs != old.needs
            || new.published != old.published
    }
}

/// The hosts that an order is for.
package enum DeploymentOrderScope: String, Hashable, Sendable, CaseIterable {
    /// The order applies only to the host on which it was issued.
    case host
    case domain
}

// MARK: - Encoding

extension PlacementOrder {
    private enum FieldKey {
        static let domain: UInt64 = 2
        static let issuedAt: UInt64 = 3
        static let subject: UInt64 = 4
        /// This field and the following ones are optional. A host that doesn't know such a field ignores it.
        static let origin: UInt64 = 64
        static let isPause: UInt64 = 140
        static let hostKeyID: UInt64 = 162
        static let hostRun: UInt64 = 164
        static let stopTimeout: UInt64 = 166
        static let isUnstarted: UInt64 = 168
        static let restartsInPlace: UInt64 = 170
    }

    package func signed(by key: SigningKeyPair, certificate: Certificate) -> [UInt8] {
        var fields = VersionedCBORFields()
        fields.known[FieldKey.domain] = domain.map { .bytes($0.bytes) }
        fields.known[FieldKey.issuedAt] = issuedAt.item
        fields.known[FieldKey.subject] = subject.item
        fields.known[FieldKey.origin] = origin.map {
            .array([.text($0.host), .textKeyedMap($0.predecessors, as: \.item)])
        }
        fields.known[FieldKey.hostKeyID] = hostKeyID.map { .bytes($0) }
        fields.known[FieldKey.hostRun] = hostRun.map { .unsigned($0) }
        fields.known[FieldKey.stopTimeout] = stopTimeout.map { .unsigned($0.milliseconds) }
        if isUnstarted { fields.known[FieldKey.isUnstarted] = .bool(true) }
        if restartsInPlace { fields.known[FieldKey.restartsInPlace] = .bool(true) }
        if isPause { fields.known[FieldKey.isPause] = .bool(true) }
        let signed = SignedBytes(body: fields.encoded(), context: .placementOrder, signedBy: key)
        return CBOR.array([.bytes(signed.encoded()), .bytes(certificate.encoded)]).encoded()
    }

    /// Returns this order signed with another key. The issue time advances as little as possible, so that a concurrent change
    /// still supersedes the order.
    package func signedWithNewKey(_ key: SigningKeyPair, certificate: Certificate, in bundle: TrustBundle)
        -> [UInt8]
    {
        var order = self
        let root = bundle.signingRoot(of: certificate) ?? certificate
        order.domain = bundle.id
        order.issuedAt = max(issuedAt + .milliseconds(1), certificate.notBefore, root.notBefore)
        return order.signed(by: key, certificate: certificate)
    }

    /// Returns the unsigned encoding, in which an order for a single host is sent and stored.
    package func encodedUnsigned() -> [UInt8] {
        var items: [CBOR] = [issuedAt.item, subject.item]
        if stopTimeout != nil || isUnstarted || isPause {
            items += [stopTimeout.map { .unsigned($0.milliseconds) } ?? .null, .bool(isUnstarted)]
        }
        return CBOR.array(items + (isPause ? [.bool(true)] : [])).encoded()
    }

    private mutating func setStopOptions(stopTimeout milliseconds: UInt64?, isUnstarted: Bool) {
        stopTimeout = milliseconds.map { .milliseconds(min($0, UInt64(UInt32.max))) }
        self.isUnstarted = isUnstarted
    }

    package init(unsigned bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "order")
        try self.init(domain: nil, issuedAt: fields.wallTime(0), subject: DeploymentAction(fields.item(1)))
        setStopOptions(stopTimeout: fields[2]?.asUnsigned, isUnstarted: fields.isTrue(3))
        isPause = fields.isTrue(4)
    }

    /// Decodes a signed or unsigned order without verifying it. Use this for an order that this host's runner has already
    /// accepted, or to inspect an order before it is verified.
    package init?(accepted bytes: [UInt8]) {
        guard let first = try? CBORFields(array: CBOR(canonical: bytes)).bytes(0) else {
            try? self.init(unsigned: bytes)
            return
        }
        guard let signed = try? SignedBytes(canonical: first) else { return nil }
        try? self.init(body: signed.body)
    }

    /// Returns the signing key's certificate from an encoded order, or nil if there is no valid encoding of one. Verifies nothing.
    package static func certificate(of bytes: [UInt8]) -> Certificate? {
        try? Certificate(canonical: CBORFields(array: CBOR(canonical: bytes), atMost: 3).bytes(1))
    }

    /// Decodes an order, and verifies it against the domain's trust bundle.
    ///
    /// - Parameter revoked: the IDs of the keys that the current policy revokes, regardless of when they signed.
    package init(
        canonical bytes: [UInt8], verifiedBy bundle: TrustBundle, but revoked: Set<[UInt8]> = []
    ) throws(PlacementOrderError) {
        let signed: SignedBytes
        let certificateBytes: [UInt8]
        do throws(CBORError) {
            let fields = try CBORFields(array: CBOR(canonical: bytes), of: "placement order", atMost: 3)
            signed = try SignedBytes(canonical: fields.bytes(0))
            certificateBytes = try fields.bytes(1)
            try self.init(body: signed.body)
            try fields.require(fields.count == 2 || spec?.isOutline == true, "seal")
        } catch { throw .malformed }
        guard let certificate = try? Certificate(canonical: certificateBytes) else { throw .malformed }
        guard domain == bundle.id, certificate.trustDomain == bundle.trustDomain else { throw .otherDomain }
        guard certificate.kind == .placement,
            let root = bundle.signingRoot(of: certificate),
            signed.isValid(context: .placementOrder, signedBy: certificate.signingKey)
        else { throw .notSigned }
        guard !certificate.revocableKeyIDs.contains(where: { revoked.contains($0) }) else { throw .revoked }
        for certificate in [root, certificate] {
            // An order with a redacted spec (outline) may be older than the certificate, because a newer key may sign the
            // redacted form long after the original order was issued.
            guard issuedAt >= certificate.notBefore || spec?.isOutline == true,
                issuedAt < certificate.notAfter
            else { throw .outOfTime }
        }
        let isPermitted =
            switch subject {
            case .run(let spec, _, _): certificate.contents.names.contains { $0.matches(spec.workload) }
            case .remove(let name): certificate.contents.names.contains { $0.matches(name) }
            // A key may change a host's labels or scheduling status only if its certificate permits deploying every workload.
            case .host: certificate.contents.names.contains(IdentityPattern(namespace: .any, name: .any))
            }
        guard isPermitted else { throw .notPermitted }
    }

    private init(body: [UInt8]) throws(CBORError) {
        let fields: CBORFields
        do {
            fields = try VersionedCBORFields(
                canonical: body, of: "placement order", keys: FieldKey.domain...FieldKey.subject,
                later: [
                    FieldKey.origin, FieldKey.isPause, FieldKey.hostKeyID, FieldKey.hostRun,
                    FieldKey.stopTimeout, FieldKey.isUnstarted,
                    FieldKey.restartsInPlace,
                ]
            )
            .known
        } catch { throw .unexpected(field: "placement order") }
        let domain = try fields.bytes(FieldKey.domain, "domain", as: TrustDomainID.init)
        try self.init(
            domain: domain, issuedAt: fields.wallTime(FieldKey.issuedAt, "issued at"),
            subject: DeploymentAction(fields.item(FieldKey.subject, "subject")))
        isPause = fields.isTrue(FieldKey.isPause)
        restartsInPlace = fields.isTrue(FieldKey.restartsInPlace)
        setStopOptions(
            stopTimeout: fields[FieldKey.stopTimeout]?.asUnsigned,
            isUnstarted: fields.isTrue(FieldKey.isUnstarted))
        hostKeyID = fields[FieldKey.hostKeyID]?.asBytes
        hostRun = fields[FieldKey.hostRun]?.asCounter
        guard let parts = try? CBORFields(array: fields[FieldKey.origin]), let host = parts[0]?.asText,
            parts[1]?.asMembers != nil
        else { return }
        origin = IssueHistory(host: host, after: nil)
        origin?.predecessors = try parts.textKeyedMap(1, "predecessors", as: \.asWallTime)
    }
}

extension PlacementOrder.DeploymentAction {
    /// The workload's spec in the case `run`, even if the workload is stopped. Nil in the other cases.
    package var spec: WorkloadSpec? { if case .run(let spec, _, _) = self { spec } else { nil } }

    package var isStopped: Bool { if case .run(_, true, _) = self { true } else { false } }

    /// A hash of this action. Removing a workload has the digest 0, which also stands for a workload without any order.
    package var digest: UInt64 { if case .remove = self { 0 } else { item.shortHash } }

    fileprivate var item: CBOR {
        switch self {
        case .run(let spec, let isStopped, let turn):
            // A redacted spec (outline) lacks the encrypted fields. Give it the separate type tag 4, so that earlier releases
            // reject the order and never start the workload.
            .array([
                .unsigned(spec.isOutline ? 4 : 1), .bytes(spec.encoded()), .bool(isStopped), .unsigned(turn),
            ])
        case .remove(let name): .array([.unsigned(2), .text(name.namespace), .text(name.name)])
        case .host(let name, let duty, let labels):
            .array([
                .unsigned(3), .text(name), .text(duty),
                .textKeyedMap(labels, as: CBOR.text),
            ])
        }
    }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeMessage(item, of: "subject")
        switch (kind, fields.count) {
        case (1, 3), (4, 3):
            let spec = try fields.bytes(0, "wish", as: WorkloadSpec.init(canonical:))
            self = try .run(spec, isStopped: fields.bool(1), turn: fields.unsigned(2))
        case (2, 2): self = .remove(try fields.workloadName(0, "name"))
        case (3, 3):
            let labels = try fields.textKeyedMap(2, "labels", as: \.asText)
            self = try .host(fields.text(0, "host"), duty: fields.text(1, "host"), labels: labels)
        default: throw fields.invalidFieldError()
        }
    }
}

/// The reason why a host rejects a deployment order. The description includes the fix.
package enum PlacementOrderError: Error, Equatable, Sendable, CustomStringConvertible {
    case malformed
    case otherDomain
    case notSigned
    case outOfTime
    case notPermitted
    case revoked

    package var description: String {
        switch self {
        case .malformed: "the order is damaged or from a newer release; install the same release on all hosts"
        case .otherDomain: "the order is from another trust domain; apply it here again"
        case .notSigned:
            "the order isn't signed by an operator key of this domain; apply it on a host that has such a "
                + "key (mesh trust operator-key)"
        case .outOfTime:
            "the order's key wasn't certified at signing time; renew it with mesh trust operator-key"
        case .notPermitted:
            "the order's key may not deploy this workload; create a broader key with mesh trust "
                + "operator-key --for"
        case .revoked:
            "the order's key was revoked, directly or with its host; apply it on another host"
        }
    }
}

extension Limits {
    /// The trial period of a workload's new version, counted from when the version was deployed. During this period, a host may
    /// roll the workload back to its previous version.
    package static let trialDuration = MonotonicTime.Duration.seconds(600)
}
