// A policy as canonical CBOR.

import Identity
import Primitives

extension PolicyDocument {
    private enum Key {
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
        /// Keys of the second schema. They are even, so a reader that doesn't know them skips them.
        static let splits: UInt64 = 66
        static let channelRules: UInt64 = 68
        static let internet: UInt64 = 70
        static let ledger: UInt64 = 80
        static let requestRules: UInt64 = 82
    }

    /// Returns the canonical encoding that is signed. Empty lists are omitted.
    package func body() -> [UInt8] {
        var written = VersionedFields(version: version, unknown: unknown)
        written.known[Key.trustDomain] = .bytes(trustDomain.bytes)
        written.known[Key.epoch] = .unsigned(epoch)
        written.known[Key.issuedAt] = issuedAt.item
        written.known[Key.mode] = .unsigned(mode.rawValue)
        written.known[Key.unmatched] = .unsigned(unmatched.rawValue)
        func write(_ key: UInt64, _ items: [CBOR]) {
            written.known[key] = items.isEmpty ? nil : .array(items)
        }
        write(Key.rules, rules.map { .bytes($0.encoded()) })
        write(Key.revocations, revocations.map(\.item))
        write(Key.locks, locks.map(\.item))
        write(Key.freshnessKeys, freshnessKeys.map { .bytes($0.bytes) })
        write(Key.settles, settles.map(\.item))
        write(Key.splits, splits.map(\.item))
        write(Key.channelRules, channelRules.map { .bytes($0.encoded()) })
        write(Key.requestRules, requestRules.map { .bytes($0.encoded()) })
        written.known[Key.internet] = discovery == .internet ? .bool(true) : nil
        written.known[Key.ledger] = ledger?.item
        return written.encoded()
    }

    init(body: [UInt8]) throws(PolicyError) {
        let read: VersionedFields
        do {
            read = try VersionedFields(
                canonical: body, of: "policy", keys: Key.trustDomain...Key.settles,
                later: [Key.splits, Key.channelRules, Key.internet, Key.ledger, Key.requestRules])
        } catch { throw PolicyError(error) }
        try self.init(fields: read.known)
        version = read.version
        unknown = read.unknown
        discovery = read.known.isTrue(Key.internet) ? .internet : .configs
        let encodedRules = try PolicyDocument.rules(read.known, Key.rules)
        let channelRules = try PolicyDocument.rules(read.known, Key.channelRules)
        let requestRules = try PolicyDocument.rules(read.known, Key.requestRules)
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
        do { try readLists(read.known) } catch { throw PolicyError(error) }
        if let field = firstInvalidField { throw .invalid(field: field) }
        // Reject non-canonical encodings, such as an explicit empty list, because each value must have exactly one.
        guard self.body() == body else { throw .invalid(field: "encoding") }
    }

    private init(fields: CBORFields) throws(PolicyError) {
        do throws(CBORError) {
            guard let domain = TrustDomainID(try fields.bytes(Key.trustDomain, "trust domain")),
                let issuedAt = fields.has(Key.issuedAt)
                    ? try fields.wallTime(Key.issuedAt, "issue time") : nil,
                let mode = Mode(rawValue: try fields.unsigned(Key.mode, "mode")),
                let unmatched = Unmatched(rawValue: try fields.unsigned(Key.unmatched, "unmatched"))
            else { throw .unexpected(field: "trust domain, issue time, mode or unmatched") }
            self.init(
                trustDomain: domain, epoch: try fields.unsigned(Key.epoch, "epoch"), issuedAt: issuedAt,
                mode: mode, unmatched: unmatched)
        } catch { throw PolicyError(error) }
    }

    private static func rules(_ fields: CBORFields, _ key: UInt64) throws(PolicyError) -> [[UInt8]] {
        guard fields.has(key) else { return [] }
        do { return try fields.byteStrings(key, "rules") } catch { throw PolicyError(error) }
    }

    private mutating func readLists(_ fields: CBORFields) throws(CBORError) {
        revocations = try fields.optionalArray(Key.revocations, "revocations").map(PolicyRevocation.init)
        locks = try fields.optionalArray(Key.locks, "locks").map(PolicyLock.init)
        if fields.has(Key.freshnessKeys) {
            freshnessKeys = try fields.list(Key.freshnessKeys, "freshness keys") {
                $0.asBytes.flatMap(SigningPublicKey.init)
            }
        }
        settles = try fields.optionalArray(Key.settles, "settled heads").map(PolicyHead.init(frame:))
        splits = try fields.optionalArray(Key.splits, "splits").map(TrafficSplit.init)
        if let item = fields[Key.ledger] { ledger = try PolicyLedger(item) }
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

// MARK: - Revocations, locks, heads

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
        guard let pattern = IdentityPattern(written: text), case .exactly(let namespace) = pattern.namespace,
            case .exactly(let name) = pattern.name
        else { return nil }
        try? self.init(namespace: namespace, name: name)
    }
}

extension PolicyLock {
    fileprivate var item: CBOR { .array([.text(pattern.description), until.item, .text(reason)]) }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "locks", count: 3)
        pattern = try fields.text(0, as: IdentityPattern.init(written:))
        until = try fields.wallTime(1)
        reason = try fields.text(2)
    }

    fileprivate var isValid: Bool {
        reason.utf8.count <= Limits.policyReasonBytesMaximum
            && (0...Int64(WallTime.millisecondsMaximum)).contains(until.milliseconds)
    }
}
