// How many of a workload there are to be, and on which hosts. Nothing here concerns a launch.

import Primitives

package struct PlaceSettings: Hashable, Sendable {
    package enum Count: Hashable, Sendable {
        case number(UInt64)
        /// One on each host that may have it.
        case eachHost
    }

    /// What each instance is reckoned to need, so that no host is asked for more than it has.
    package struct Reserve: Hashable, Sendable {
        /// In bytes.
        package var memory: UInt64 = 0
        /// In thousandths of a processor.
        package var processors: UInt64 = 0

        package init() {}
    }

    /// `disk=ssd`, `disk!=ssd`, `host=a`.
    package struct Condition: Hashable, Sendable {
        package var label: String
        package var value: String
        package var isWanted: Bool

        package init(label: String, value: String, isWanted: Bool) {
            self.label = label
            self.value = value
            self.isWanted = isWanted
        }

        package var spelling: String { "\(label)\(isWanted ? "=" : "!=")\(value)" }
    }

    package var count = Count.number(1)
    /// Where their number goes by their work; `count` is then the least of them.
    package var range: InstanceRange?
    /// How many stay ready whatever is changed or moved.
    package var budget: InstanceBudget?
    package var reserve = Reserve()
    package var conditions: [Condition] = []
    /// A changed one ends before the next begins, though two could run side by side.
    package var endsFirst = false
    /// It must never run twice, not for a moment either.
    package var isExclusive = false
    /// The only host that runs it, where it is exclusive; named when it is applied.
    package var home = ""
    /// What becomes of the data in its volumes.
    package var data = DataSettings()
    /// When the tags of its images are looked up, and followed to newer images.
    package var update = Schedule()
    /// The names by which every host serves it to browsers.
    package var sites: [Site] = []

    package init() {}
}

extension PlaceSettings {
    /// One of the texts of `instances`: `3`, `each-host`, or one of a range.
    package mutating func readInstances(_ text: String) throws(ConfigurationError) {
        let parts = text.split(separator: "=", maxSplits: 1).map(String.init)
        guard parts.count == 2 else {
            (count, range) = (try ConfigurationGrammar.instances(text), nil)
            return
        }
        var own = range ?? InstanceRange()
        try own.read(parts[0], parts[1])
        (count, range) = (.number(own.least), own)
    }
}

extension ConfigurationGrammar {
    package static func instances(_ text: String) throws(ConfigurationError) -> PlaceSettings.Count {
        let word = text.lowercased()
        if word == "each-host" || word == "global" { return .eachHost }
        guard let number = UInt64(text), number <= Limits.instancesMaximum else {
            throw ConfigurationError(
                "instances \"\(text)\" isn't a number up to \(Limits.instancesMaximum)",
                fix: "write 3, or each-host for one on every host")
        }
        return .number(number)
    }

    /// `memory=512MiB` or `processors=0.5`.
    package static func reserve(
        _ text: String, into reserve: inout PlaceSettings.Reserve
    ) throws(ConfigurationError) {
        let fix = "write {memory: 512MiB, processors: 0.5}"
        let parts = text.split(separator: "=", maxSplits: 1).map(String.init)
        guard parts.count == 2 else { throw ConfigurationError("\"\(text)\" reserves nothing", fix: fix) }
        switch parts[0].lowercased() {
        case "memory":
            guard let bytes = bytes(parts[1]), bytes <= 0x1p60 else {
                throw ConfigurationError("\"\(parts[1])\" is no amount of memory", fix: fix)
            }
            reserve.memory = UInt64(bytes)
        case "processors", "cpus", "cpu":
            let isMilli = parts[1].hasSuffix("m")
            guard let count = Double(isMilli ? String(parts[1].dropLast()) : parts[1]),
                (0...100_000).contains(count)
            else { throw ConfigurationError("\"\(parts[1])\" is no number of processors", fix: fix) }
            reserve.processors = UInt64((isMilli ? count : count * 1_000).rounded())
        default: throw ConfigurationError("\"\(parts[0])\" can't be reserved", fix: fix)
        }
    }

    /// `disk=ssd`, `disk!=ssd`; a name alone is a host's, and `!a` every other one.
    package static func condition(_ text: String) throws(ConfigurationError) -> PlaceSettings.Condition {
        let fix = "write a host's name, !NAME for every other one, or LABEL=VALUE"
        var text = text
        var isWanted = true
        if text.hasPrefix("!") {
            isWanted = false
            text.removeFirst()
        }
        var label = "host"
        if let end = text.firstIndex(of: "=") {
            label = text[..<end].filter { $0 != " " }
            text = String(text[text.index(after: end)...].drop { $0 == " " || $0 == "=" })
            if label.hasSuffix("!") {
                label.removeLast()
                isWanted.toggle()
            }
        }
        let isPlain = { (text: String) in
            (1...128).contains(text.utf8.count)
                && text.utf8.allSatisfy { NetworkLiteral.isAlphanumeric($0) || "-_./".utf8.contains($0) }
        }
        guard isPlain(label), isPlain(text) else {
            throw ConfigurationError("\"\(text)\" says no host", fix: fix)
        }
        return PlaceSettings.Condition(label: label, value: text, isWanted: isWanted)
    }
}

extension Limits {
    package static let instancesMaximum: UInt64 = 1_000
}

// MARK: - Encoding

extension PlaceSettings {
    package var item: CBOR {
        let number: CBOR = if case .number(let number) = count { .unsigned(number) } else { .null }
        let parts: [CBOR] = [
            number, .unsigned(reserve.memory), .unsigned(reserve.processors),
            .array(conditions.map { .text($0.spelling) }),
        ]
        let updates = update != Schedule() || !sites.isEmpty
        let isLonger = range != nil || budget != nil || data != DataSettings() || updates
        guard isLonger || endsFirst || isExclusive || !home.isEmpty else { return .array(parts) }
        // Earlier versions read no further.
        var later: [CBOR] = isLonger ? [range?.item ?? .null, budget?.item ?? .null] : []
        if data != DataSettings() || updates { later.append(data.item) }
        if updates { later.append(update == Schedule() ? .null : update.item) }
        // As bytes, since answers that hold this are nested as deep as readers permit.
        if !sites.isEmpty { later.append(.bytes(CBOR.array(sites.map(\.item)).encoded())) }
        return .array(parts + [.bool(endsFirst), .bool(isExclusive), .text(home)] + later)
    }

    package init(_ item: CBOR) throws(CBORError) {
        guard case .array(let parts) = item, parts.count >= 4, case .unsigned(let memory) = parts[1],
            case .unsigned(let processors) = parts[2], case .array(let conditions) = parts[3]
        else { throw .unexpected(field: "instances") }
        self.init()
        switch parts[0] {
        case .unsigned(let number): count = .number(number)
        case .null: count = .eachHost
        default: throw .unexpected(field: "instances")
        }
        (reserve.memory, reserve.processors) = (memory, processors)
        for item in conditions {
            guard case .text(let text) = item, let condition = try? ConfigurationGrammar.condition(text)
            else {
                throw .unexpected(field: "hosts")
            }
            self.conditions.append(condition)
        }
        guard parts.count >= 7, case .text(let home) = parts[6] else { return }
        (endsFirst, isExclusive, self.home) = (parts[4] == .bool(true), parts[5] == .bool(true), home)
        guard parts.count >= 9 else { return }
        if parts[7] != .null { range = try InstanceRange(parts[7]) }
        if parts[8] != .null { budget = try InstanceBudget(parts[8]) }
        if parts.count > 9, parts[9] != .null { data = try DataSettings(parts[9]) }
        if parts.count > 10, parts[10] != .null { update = try Schedule(parts[10]) }
        if parts.count > 11, case .bytes(let bytes) = parts[11],
            case .array(let items) = try CBOR(canonical: bytes)
        {
            sites = items.compactMap { Site($0) }
        }
    }
}
