// Encodes a rule as canonical CBOR: a map with unsigned keys. Unknown keys are rejected.

import Identity
import Primitives
import Workloads

extension PolicyRule {
    private enum RuleFieldKey {
        static let action: UInt64 = 0
        static let name: UInt64 = 1
        static let from: UInt64 = 2
        static let to: UInt64 = 3
        static let ports: UInt64 = 4
        static let `protocol`: UInt64 = 5
        static let topics: UInt64 = 6
        static let notBefore: UInt64 = 7
        static let notAfter: UInt64 = 8
        static let daily: UInt64 = 9
        static let channels: UInt64 = 10
        static let requests: UInt64 = 11
    }

    func encoded() -> [UInt8] {
        var fields = conditions
        fields[RuleFieldKey.name] = .text(name)
        return fields.item.encoded()
    }

    /// The rule's encoded fields except its name. Two rules with equal conditions are equivalent.
    var conditions: CBORFields {
        var fields = CBORFields()
        fields[RuleFieldKey.action] = .unsigned(action.rawValue)
        fields[RuleFieldKey.from] = from.item
        fields[RuleFieldKey.to] = to.item
        fields[RuleFieldKey.ports] = ports.map { .array($0.map { .unsigned(UInt64($0)) }) }
        fields[RuleFieldKey.protocol] = self.protocol.map { .unsigned(UInt64($0.rawValue)) }
        fields[RuleFieldKey.topics] = topics.map { .texts($0) }
        fields[RuleFieldKey.channels] = channels.map { .texts($0) }
        fields[RuleFieldKey.requests] = requests.map { .texts($0.map(\.description)) }
        fields[RuleFieldKey.notBefore] = window.notBefore.map(\.item)
        fields[RuleFieldKey.notAfter] = window.notAfter.map(\.item)
        fields[RuleFieldKey.daily] = window.daily.map {
            .array([.unsigned(UInt64($0.start)), .unsigned(UInt64($0.end))])
        }
        return fields
    }

    /// Decodes a rule from canonical CBOR.
    ///
    /// - Parameter kind: the kind of the list that contains the rule.
    init(canonical bytes: [UInt8], kind: Kind = .flows) throws(PolicyError) {
        let lastKey: UInt64 =
            switch kind {
            case .flows: RuleFieldKey.daily
            case .channels: RuleFieldKey.channels
            case .requests: RuleFieldKey.requests
            }
        let fields = try CBORFields(
            policy: bytes, of: "rule", keys: RuleFieldKey.action...lastKey)
        do throws(CBORError) {
            self.init(
                try fields.enumCase(RuleFieldKey.action, "rule's action"),
                name: try fields.text(RuleFieldKey.name, "rule's name"),
                from: try WorkloadMatcher(fields[RuleFieldKey.from], "from"),
                to: try WorkloadMatcher(fields[RuleFieldKey.to], "to"))
            try readConditions(fields)
            if kind == .requests {
                requests = try fields.texts(RuleFieldKey.requests) { try RequestRule(parsing: $0) }
            }
            if kind == .channels { channels = try fields.texts(RuleFieldKey.channels, "rule's channels") }
            guard encoded() == bytes else { throw .unexpected(field: "rule's encoding") }
        } catch { throw PolicyError(error) }
        if let field = firstInvalidField { throw .invalid(field: "rule's \(field)") }
    }

    private mutating func readConditions(_ fields: CBORFields) throws(CBORError) {
        if fields.has(RuleFieldKey.ports) {
            ports = try fields.list(RuleFieldKey.ports, "rule's ports") {
                $0.asUnsigned.flatMap(UInt16.init(exactly:))
            }
        }
        if fields.has(RuleFieldKey.protocol) {
            self.protocol = try fields.enumCase(RuleFieldKey.protocol, "rule's protocol")
        }
        if fields.has(RuleFieldKey.topics) { topics = try fields.texts(RuleFieldKey.topics, "rule's topics") }
        if fields.has(RuleFieldKey.notBefore) {
            window.notBefore = try fields.wallTime(RuleFieldKey.notBefore, "rule's not-before")
        }
        if fields.has(RuleFieldKey.notAfter) {
            window.notAfter = try fields.wallTime(RuleFieldKey.notAfter, "rule's not-after")
        }
        guard let item = fields[RuleFieldKey.daily] else { return }
        let daily = try CBORFields(array: item, of: "rule's daily window", count: 2)
        window.daily = try TimeWindow.DailyPeriod(
            start: UInt16(daily.unsigned(0, below: 1440)), end: UInt16(daily.unsigned(1, in: 0...1440)))
    }

    /// The name of the first field that is invalid or exceeds its limit, or nil if there is none.
    var firstInvalidField: String? {
        if !(1...Limits.policyNameBytesMaximum).contains(name.utf8.count) { return "name" }
        if (ports?.count ?? 0) > Limits.policyPortsMaximum { return "ports" }
        if let topics, topics.count > Limits.policyListMaximum || !topics.allSatisfy(TopicName.isValidName) {
            return "topics"
        }
        if let channels,
            !PolicyRule.areValidChannelPatterns(channels) || ports != nil || `protocol` != nil
                || topics != nil || namesPools
        {
            return "channels"
        }
        if let requests, requests.count > Limits.policyListMaximum || channels != nil { return "requests" }
        if let daily = window.daily, daily.start >= 1440 || daily.end > 1440 { return "daily window" }
        for time in [window.notBefore, window.notAfter] {
            if let time, !(0...Int64(WallTime.millisecondsMaximum)).contains(time.milliseconds) {
                return "window"
            }
        }
        return from.firstInvalidField ?? to.firstInvalidField
    }
}

extension PolicyRule {
    private static func areValidChannelPatterns(_ channels: [String]) -> Bool {
        channels.count <= Limits.policyListMaximum
            && channels.allSatisfy { (1...Limits.channelPatternBytesMaximum).contains($0.utf8.count) }
    }
}

extension PolicyRule.WorkloadMatcher {
    private enum RulePartyFieldKey {
        static let patterns: UInt64 = 0
        static let labels: UInt64 = 1
        static let versions: UInt64 = 2
        static let executables: UInt64 = 3
        static let believesOwnWord: UInt64 = 4
    }

    fileprivate var item: CBOR {
        var fields = CBORFields()
        fields[RulePartyFieldKey.patterns] = .texts(patterns.map(\.description))
        fields[RulePartyFieldKey.labels] =
            labels.isEmpty ? nil : .textKeyedMap(labels, as: CBOR.text)
        fields[RulePartyFieldKey.versions] = versions.map { .texts($0) }
        fields[RulePartyFieldKey.executables] = executables.map { .byteStrings($0) }
        fields[RulePartyFieldKey.believesOwnWord] = believesOwnWord ? .bool(true) : nil
        return fields.item
    }

    fileprivate init(_ item: CBOR?, _ end: String) throws(CBORError) {
        let fields = try CBORFields(item, of: "rule's \(end)")
        guard fields.hasOnlyKeys(in: RulePartyFieldKey.patterns...RulePartyFieldKey.believesOwnWord) else {
            throw .unexpected(field: "rule's \(end): unknown condition")
        }
        self.init(peers: try fields.texts(RulePartyFieldKey.patterns, as: PeerPattern.init(written:)))
        if fields.has(RulePartyFieldKey.labels) {
            labels = try fields.textKeyedMap(RulePartyFieldKey.labels, "labels", as: \.asText)
        }
        if fields.has(RulePartyFieldKey.versions) {
            versions = try fields.texts(RulePartyFieldKey.versions, "rule's versions")
        }
        if fields.has(RulePartyFieldKey.executables) {
            executables = try fields.byteStrings(RulePartyFieldKey.executables, "rule's executables")
        }
        if fields.has(RulePartyFieldKey.believesOwnWord) {
            believesOwnWord = try fields.bool(RulePartyFieldKey.believesOwnWord, "rule's own word")
        }
    }

    fileprivate var firstInvalidField: String? {
        if patterns.count > Limits.policyListMaximum { return "patterns" }
        // Earlier releases skip a rule that names a pool, and would then miss the rule's local patterns.
        if namesPools, patterns.contains(where: { $0.pool == nil }) { return "patterns" }
        if labels.count > Limits.certificateListMaximum
            || !labels.allSatisfy({ CertificateContents.isValidLabel($0.key, $0.value) })
        {
            return "labels"
        }
        if let versions,
            versions.count > Limits.policyListMaximum
                || versions.contains(where: { $0.utf8.count > Limits.versionBytesMaximum })
        {
            return "versions"
        }
        if let executables,
            executables.count > Limits.policyListMaximum || executables.contains(where: { $0.count != 32 })
        {
            return "executables"
        }
        return nil
    }
}

// MARK: - Shared decoding support

extension CBORFields {
    /// Decodes a CBOR map, and throws if it has a key outside `keys`.
    init(policy bytes: [UInt8], of structure: String, keys: ClosedRange<UInt64>) throws(PolicyError) {
        do { try self.init(try CBOR(canonical: bytes), of: structure) } catch { throw PolicyError(error) }
        for pair in pairs {
            guard let key = pair.key.asUnsigned else { throw .invalid(field: "key of a \(structure)") }
            guard keys.contains(key) else { throw .unknownCriticalField(key) }
        }
    }

    func hasOnlyKeys(in keys: ClosedRange<UInt64>) -> Bool {
        pairs.allSatisfy { $0.key.asUnsigned.map(keys.contains) == true }
    }
}
