// A policy as canonical CBOR.

import Identity
import Primitives

extension PolicyDocument {
    private enum PolicyFieldKey {
        static let trustDomain: UInt64 = 2
        static let epoch: UInt64 = 3
        static let issuedAt: UInt64 = 4
        static let mode: UInt64 = 5
        static let unmatched: UInt64 = 6
        static let rules: UInt64 = 7
        static let revocations: UInt64 = 8
        static let locks: UInt64 = 9
        static let freshnessKeys: UInt64 = 10
        static let settles: UInt64 = 11
        /// The CBOR map keys that later schemas of the policy added. They are even, because a reader skips an unknown key that is even.
        static let splits: UInt64 = 66
        static let channelRules: UInt64 = 68
        static let internet: UInt64 = 70
        static let ledger: UInt64 = 80
        static let requestRules: UInt64 = 82
        static let poolName: UInt64 = 84
        static let links: UInt64 = 86
        static let poolRules: UInt64 = 88
        static let poolRequestRules: UInt64 = 90
        static let poolLocks: UInt64 = 92
    }

    /// Returns the canonical encoding that is signed. Empty lists are omitted.
    package func encodedBody() -> [UInt8] {
        var written = VersionedCBORFields(version: version, unknown: unknown)
        written.known[PolicyFieldKey.trustDomain] = .bytes(trustDomain.bytes)
        written.known[PolicyFieldKey.epoch] = .unsigned(epoch)
        written.known[PolicyFieldKey.issuedAt] = issuedAt.item
        written.known[PolicyFieldKey.mode] = .unsigned(mode.rawValue)
        written.known[PolicyFieldKey.unmatched] = .unsigned(unmatched.rawValue)
        func writeListIfNotEmpty(_ key: UInt64, _ items: [CBOR]) {
            written.known[key] = items.isEmpty ? nil : .array(items)
        }
        func writeRules(_ rules: [PolicyRule], local: UInt64, foreign: UInt64) {
            writeListIfNotEmpty(local, rules.filter { !$0.namesPools }.map { .bytes($0.encoded()) })
            writeListIfNotEmpty(foreign, rules.filter(\.namesPools).map { .bytes($0.encoded()) })
        }
        writeRules(rules, local: PolicyFieldKey.rules, foreign: PolicyFieldKey.poolRules)
        writeListIfNotEmpty(PolicyFieldKey.revocations, revocations.map(\.item))
        writeListIfNotEmpty(PolicyFieldKey.locks, locks.filter { $0.pattern.pool == nil }.map(\.item))
        writeListIfNotEmpty(PolicyFieldKey.poolLocks, locks.filter { $0.pattern.pool != nil }.map(\.item))
        writeListIfNotEmpty(PolicyFieldKey.links, links.map(\.item))
        writeListIfNotEmpty(PolicyFieldKey.freshnessKeys, freshnessKeys.map { .bytes($0.bytes) })
        writeListIfNotEmpty(PolicyFieldKey.settles, settles.map(\.item))
        writeListIfNotEmpty(PolicyFieldKey.splits, splits.map(\.item))
        writeListIfNotEmpty(PolicyFieldKey.channelRules, channelRules.map { .bytes($0.encoded()) })
        writeRules(requestRules, local: PolicyFieldKey.requestRules, foreign: PolicyFieldKey.poolRequestRules)
        written.known[PolicyFieldKey.internet] = discovery == .internet ? .bool(true) : nil
        written.known[PolicyFieldKey.ledger] = ledger?.item
        written.known[PolicyFieldKey.poolName] = poolName.map { .text($0.description) }
        return written.encoded()
    }

    init(body: [UInt8]) throws(PolicyError) {
        let read: VersionedCBORFields
        do {
            read = try VersionedCBORFields(
                canonical: body, of: "policy", keys: PolicyFieldKey.trustDomain...PolicyFieldKey.settles,
                later: [
                    PolicyFieldKey.splits, PolicyFieldKey.channelRules, PolicyFieldKey.internet,
                    PolicyFieldKey.ledger, PolicyFieldKey.requestRules, PolicyFieldKey.poolName,
                    PolicyFieldKey.links, PolicyFieldKey.poolRules, PolicyFieldKey.poolRequestRules,
                    PolicyFieldKey.poolLocks,
                ])
        } catch { throw PolicyError(error) }
        try self.init(fields: read.known)
        version = read.version
        unknown = read.unknown
        discovery = read.known.isTrue(PolicyFieldKey.internet) ? .internet : .configs
        let encodedRules =
            try PolicyDocument.readEncodedRules(read.known, PolicyFieldKey.rules)
            + PolicyDocument.readEncodedRules(read.known, PolicyFieldKey.poolRules)
        let channelRules = try PolicyDocument.readEncodedRules(read.known, PolicyFieldKey.channelRules)
        let requestRules =
            try PolicyDocument.readEncodedRules(read.known, PolicyFieldKey.requestRules)
            + PolicyDocument.readEncodedRules(read.known, PolicyFieldKey.poolRequestRules)
        // Check the limits before parsing the rules.
        guard encodedRules.count <= Limits.policyRulesMaximum,
            channelRules.count <= Limits.policyChannelRulesMaximum,
            requestRules.count <= Limits.policyRequestRulesMaximum
        else { throw .invalid(field: "number of rules") }
        for bytes in encodedRules { rules.append(try PolicyRule(canonical: bytes)) }
        for bytes in channelRules {
            self.channelRules.append(try PolicyRule(canonical: bytes, kind: .channels))
        }
        for bytes in requestRules {
            self.requestRules.append(try PolicyRule(canonical: bytes, kind: .requests))
        }
        do { try decodeListFields(read.known) } catch { throw PolicyError(error) }
        if let field = firstInvalidField { throw .invalid(field: field) }
        // Reject non-canonical encodings, such as an explicit empty list, because each value must have exactly one.
        guard self.encodedBody() == body else { throw .invalid(field: "encoding") }
    }

    private init(fields: CBORFields) throws(PolicyError) {
        do throws(CBORError) {
            guard let domain = TrustDomainID(try fields.bytes(PolicyFieldKey.trustDomain, "trust domain")),
                let issuedAt = fields.has(PolicyFieldKey.issuedAt)
                    ? try fields.wallTime(PolicyFieldKey.issuedAt, "issue time") : nil,
                let mode = EnforcementMode(rawValue: try fields.unsigned(PolicyFieldKey.mode, "mode")),
                let unmatched = UnmatchedFlowAction(
                    rawValue: try fields.unsigned(PolicyFieldKey.unmatched, "unmatched"))
            else { throw .unexpected(field: "trust domain, issue time, mode or unmatched") }
            self.init(
                trustDomain: domain, epoch: try fields.unsigned(PolicyFieldKey.epoch, "epoch"),
                issuedAt: issuedAt,
                mode: mode, unmatched: unmatched)
        } catch { throw PolicyError(error) }
    }

    private static func readEncodedRules(_ fields: CBORFields, _ key: UInt64) throws(PolicyError) -> [[UInt8]]
    {
        guard fields.has(key) else { return [] }
        do { return try fields.byteStrings(key, "rules") } catch { throw PolicyError(error) }
    }

    private mutating func decodeListFields(_ fields: CBORFields) throws(CBORError) {
        revocations = try fields.optionalArray(PolicyFieldKey.revocations, "revocations").map(
            PolicyRevocation.init)
        locks = try fields.optionalArray(PolicyFieldKey.locks, "locks").map(PolicyLock.init)
        locks += try fields.optionalArray(PolicyFieldKey.poolLocks, "locks").map(PolicyLock.init)
        links = try fields.optionalArray(PolicyFieldKey.links, "links").map(PoolLink.init)
        if fields.has(PolicyFieldKey.freshnessKeys) {
            freshnessKeys = try fields.list(PolicyFieldKey.freshnessKeys, "freshness keys") {
                $0.asBytes.flatMap(SigningPublicKey.init)
            }
        }
        settles = try fields.optionalArray(PolicyFieldKey.settles, "settled heads").map(
            PolicyEpochAndHash.init(frame:))
        splits = try fields.optionalArray(PolicyFieldKey.splits, "splits").map(TrafficSplit.init)
        if let item = fields[PolicyFieldKey.ledger] { ledger = try ConcurrentPolicyMergeLedger(item) }
        if fields.has(PolicyFieldKey.poolName) {
            poolName = try fields.text(PolicyFieldKey.poolName, as: PoolName.init(parsing:))
        }
    }

    /// The name of the first field that is invalid or exceeds its limit, or nil if there is none.
    var firstInvalidField: String? {
        if epoch == 0 || epoch == .max { return "epoch" }
        if !(0...Int64(WallTime.millisecondsMaximum)).contains(issuedAt.milliseconds) { return "issue time" }
        if rules.count > Limits.policyRulesMaximum { return "number of rules" }
        if channelRules.count > Limits.policyChannelRulesMaximum { return "number of rules about channels" }
        if requestRules.count > Limits.policyRequestRulesMaximum { return "number of rules about requests" }
        if revocations.count > Limits.policyRevocationsMaximum { return "number of revocations" }
        if locks.count > Limits.policyLocksMaximum { return "number of locks" }
        if links.count > Limits.policyLinksMaximum || Set(links.map(\.id)).count < links.count {
            return "links"
        }
        if ledger?.turns.count ?? 0 > Limits.policyRevocationsMaximum {
            return "number of withdrawn entries"
        }
        if freshnessKeys.count > Limits.policyFreshnessKeysMaximum { return "number of freshness keys" }
        if settles.count > Limits.policySettlesMaximum { return "number of settled heads" }
        if settles.contains(where: { $0.epoch >= epoch }) { return "settled heads" }
        if let field = allRules.lazy.compactMap(\.firstInvalidField).first {
            return "rule's \(field)"
        }
        if !revocations.allSatisfy(\.isValid) { return "revocations" }
        if !locks.allSatisfy(\.isValid) { return "locks" }
        if splits.count > Limits.policySplitsMaximum { return "number of splits" }
        if !splits.allSatisfy(\.isValid) || Set(splits.map(\.workload)).count < splits.count {
            return "splits"
        }
        if indexEntryCount > Limits.policyIndexEntriesMaximum { return "number of patterns and ports" }
        return nil
    }

    /// An upper bound on the entries in the rules' index.
    private var indexEntryCount: Int {
        allRules.reduce(0) { sum, rule in
            sum + rule.from.patterns.count * rule.to.patterns.count * max(1, rule.ports?.count ?? 1)
        }
    }
}

// MARK: - Encoding of revocations, identity locks and policy heads

extension PolicyRevocation {
    fileprivate var item: CBOR {
        let (kind, value): (UInt64, CBOR) =
            switch subject {
            case .identity(let name): (0, .text(name.description))
            case .instance(let id): (1, .bytes(id.bytes))
            case .issuer(let keyID): (2, .bytes(keyID))
            case .serial(let number): (3, .unsigned(number))
            }
        return .array([.unsigned(kind), value, .text(reason)])
    }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "revocations", count: 3)
        switch try fields.unsigned(0) {
        case 0: subject = .identity(try fields.text(1, as: WorkloadName.init(written:)))
        case 1: subject = .instance(try fields.bytes(1, as: InstanceID.init))
        case 2: subject = .issuer(keyID: try fields.bytes(1))
        case 3: subject = .serial(try fields.unsigned(1))
        default: throw fields.invalidFieldError()
        }
        reason = try fields.text(2)
    }

    fileprivate var isValid: Bool {
        if case .issuer(let keyID) = subject, keyID.count != 16 { return false }
        return reason.utf8.count <= Limits.policyReasonBytesMaximum
    }
}

extension WorkloadName {
    /// Parses a name as written in a policy, which is an identity pattern without wildcards.
    init?(written text: String) {
        guard let name = PeerName(written: text)?.local else { return nil }
        self = name
    }
}

extension PolicyLock {
    fileprivate var item: CBOR { .array([.text(pattern.description), until.item, .text(reason)]) }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "locks", count: 3)
        pattern = try fields.text(0, as: PeerPattern.init(written:))
        until = try fields.wallTime(1)
        reason = try fields.text(2)
    }

    fileprivate var isValid: Bool {
        reason.utf8.count <= Limits.policyReasonBytesMaximum
            && (0...Int64(WallTime.millisecondsMaximum)).contains(until.milliseconds)
    }
}
