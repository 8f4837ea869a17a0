// How many instances of a workload should run, and on which hosts. The launcher doesn't use these settings.

import Primitives

package struct PlacementSettings: Hashable, Sendable {
    package enum InstanceCount: Hashable, Sendable {
        case number(UInt64)
        /// An instance on each eligible host.
        case eachHost
    }

    /// The resources that each instance is expected to need, used to avoid overcommitting hosts.
    package struct ResourceRequest: Hashable, Sendable {
        /// The expected memory use, in bytes.
        package var memory: UInt64 = 0
        /// The expected CPU use, in thousandths of a processor.
        package var processors: UInt64 = 0

        package init() {}
    }

    /// A constraint on a host's labels or name, such as `disk=ssd`, `disk!=ssd` or `host=a`.
    package struct HostConstraint: Hashable, Sendable {
        package var label: String
        package var value: String
        package var isWanted: Bool

        package init(label: String, value: String, isWanted: Bool) {
            self.label = label
            self.value = value
            self.isWanted = isWanted
        }

        /// Returns whether a host whose label has the value `own` meets the constraint. `hosts: [a, b]` is encoded as the single
        /// constraint `host=a/b`, which both `a` and `b` meet. Earlier releases can parse that constraint, but consider no host
        /// to meet it.
        package func isMet(byLabelValue own: String?) -> Bool {
            let isAlternative: Bool =
                label == "host" && value.split(separator: "/").contains { $0 == own ?? "" }
            return (own == value || isAlternative) == isWanted
        }

        package var spelling: String { "\(label)\(isWanted ? "=" : "!=")\(value)" }
    }

    package var count = InstanceCount.number(1)
    /// The autoscaling range, if any; `count` is then the minimum.
    package var range: AutoscalingRange?
    /// How many instances must stay ready while the workload is updated or moved.
    package var budget: AvailabilityBudget?
    package var reserve = ResourceRequest()
    package var conditions: [HostConstraint] = []
    /// Whether an update stops the old instance before starting the new one, even if both could run side by side.
    package var endsFirst = false
    /// Whether the workload must never have two instances running, even briefly.
    package var isExclusive = false
    /// The only host that may run a workload that is exclusive or has volumes (its home host). Set when the workload is applied.
    package var home = ""
    /// The settings for the data in the workload's volumes.
    @Boxed package var data = VolumeDataSettings()
    /// The schedule for checking whether the workload's image tags point to newer images, and updating to them.
    @Boxed package var update = Schedule()
    /// The sites: the names at which every host serves the workload to browsers.
    package var sites: [WebsiteConfiguration] = []
    /// For each of the workload's host ports and site addresses, the time at which the workload first claimed it. Keyed by
    /// `PortOrSiteClaim.key`.
    package var claims: [UInt64: UInt64] = [:]

    package init() {}
}

extension PlacementSettings {
    /// Parses one value of `instances`: `3`, `each-host`, or one setting of an autoscaling range, such as `min=2`.
    package mutating func parseInstancesSetting(_ text: String) throws(ConfigurationError) {
        let parts = text.split(separator: "=", maxSplits: 1).map(String.init)
        guard parts.count == 2 else {
            count = try ConfigurationGrammar.parseInstanceCount(text)
            range = nil
            return
        }
        var own = range ?? AutoscalingRange()
        try own.parseSetting(parts[0], parts[1])
        count = .number(own.least)
        range = own
    }
}

extension ConfigurationGrammar {
    package static func parseInstanceCount(_ text: String) throws(ConfigurationError)
        -> PlacementSettings.InstanceCount
    {
        let word = text.lowercased()
        if word == "each-host" || word == "global" { return .eachHost }
        guard let number = UInt64(text), number <= Limits.instancesMaximum else {
            throw ConfigurationError(
                "instances \"\(text)\" isn't a number up to \(Limits.instancesMaximum)",
                fix: "write 3, or each-host for one on every host")
        }
        return .number(number)
    }

    /// Parses one entry of `reserves`: `memory=512MiB` or `processors=0.5`.
    package static func parseResourceRequest(
        _ text: String, into reserve: inout PlacementSettings.ResourceRequest
    ) throws(ConfigurationError) {
        let fix = "write {memory: 512MiB, processors: 0.5}"
        let parts = text.split(separator: "=", maxSplits: 1).map(String.init)
        guard parts.count == 2 else {
            throw ConfigurationError("\"\(text)\" is not a valid resource reservation", fix: fix)
        }
        switch parts[0].lowercased() {
        case "memory":
            guard let bytes = parseByteCount(parts[1]), bytes <= 0x1p60 else {
                throw ConfigurationError("\"\(parts[1])\" is not a valid memory size", fix: fix)
            }
            reserve.memory = UInt64(bytes)
        case "processors", "cpus", "cpu":
            let isMilli = parts[1].hasSuffix("m")
            guard let count = Double(isMilli ? String(parts[1].dropLast()) : parts[1]),
                (0...100_000).contains(count)
            else { throw ConfigurationError("\"\(parts[1])\" is not a valid number of CPUs", fix: fix) }
            reserve.processors = UInt64((isMilli ? count : count * 1_000).rounded())
        default: throw ConfigurationError("\"\(parts[0])\" can't be reserved", fix: fix)
        }
    }

    /// Parses a host constraint: `disk=ssd`, `disk!=ssd`, a bare host name, or `!a` for every host except `a`.
    package static func parseHostConstraint(_ text: String) throws(ConfigurationError)
        -> PlacementSettings.HostConstraint
    {
        let fix = "use a host name, !NAME to exclude a host, or LABEL=VALUE"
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
                && text.utf8.allSatisfy {
                    NetworkAddressSyntax.isAlphanumeric($0) || "-_./".utf8.contains($0)
                }
        }
        guard isPlain(label), isPlain(text) else {
            throw ConfigurationError("\"\(text)\" is not a valid host constraint", fix: fix)
        }
        return PlacementSettings.HostConstraint(label: label, value: text, isWanted: isWanted)
    }
}

extension ConfigurationKey {
    /// For the `hosts` key, merges the plain host names into one entry such as `a/b`. The names are alternatives, but a host
    /// would have to match all separate entries.
    package func mergingHostNamesIntoOneEntry(_ texts: [String]) -> [String] {
        let names: [String] =
            name == "hosts" ? texts.filter { !$0.isEmpty && !$0.contains("=") && !$0.hasPrefix("!") } : []
        guard names.count > 1 else { return texts }
        return [names.joined(separator: "/")] + texts.filter { !names.contains($0) }
    }
}

extension Limits {
    package static let instancesMaximum: UInt64 = 1_000
}

// MARK: - Encoding

extension PlacementSettings {
    package var item: CBOR {
        let number: CBOR = if case .number(let number) = count { .unsigned(number) } else { .null }
        let parts: [CBOR] = [
            number, .unsigned(reserve.memory), .unsigned(reserve.processors),
            .texts(conditions.map(\.spelling)),
        ]
        let updates = update != Schedule() || !sites.isEmpty || !claims.isEmpty
        let isLonger = range != nil || budget != nil || data != VolumeDataSettings() || updates
        guard isLonger || endsFirst || isExclusive || !home.isEmpty else { return .array(parts) }
        // The fields in `later` were added to the format afterwards, and earlier versions don't read them.
        var later: [CBOR] = isLonger ? [range?.item ?? .null, budget?.item ?? .null] : []
        if data != VolumeDataSettings() || updates { later.append(data.item) }
        if updates { later.append(update == Schedule() ? .null : update.item) }
        // Nest the encoded sites in a byte string, because the messages that carry these settings already reach the CBOR depth limit.
        if !sites.isEmpty || !claims.isEmpty { later.append(.bytes(CBOR.array(sites.map(\.item)).encoded())) }
        let times: [CBOR] = claims.sorted { $0.key < $1.key }.flatMap { [.unsigned($0), .unsigned($1)] }
        if !times.isEmpty { later.append(.bytes(CBOR.array(times).encoded())) }
        return .array(parts + [.bool(endsFirst), .bool(isExclusive), .text(home)] + later)
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "instances", atLeast: 4)
        count = fields[0] == .null ? .eachHost : .number(try fields.unsigned(0))
        reserve.memory = try fields.unsigned(1)
        reserve.processors = try fields.unsigned(2)
        try fields.require(fields[3]?.asArray != nil)
        conditions = try fields.texts(3, "hosts", as: ConfigurationGrammar.parseHostConstraint)
        guard let home = fields[6]?.asText else { return }
        endsFirst = fields.isTrue(4)
        isExclusive = fields.isTrue(5)
        self.home = home
        guard fields.has(8) else { return }
        range = try fields.optionalValue(7, as: AutoscalingRange.init)
        budget = try fields.optionalValue(8, as: AvailabilityBudget.init)
        data = try fields.optionalValue(9, as: VolumeDataSettings.init) ?? VolumeDataSettings()
        update = try fields.optionalValue(10, as: Schedule.init) ?? Schedule()
        guard let bytes = fields[11]?.asBytes else { return }
        sites = try CBOR(canonical: bytes).asArray?.compactMap(WebsiteConfiguration.init) ?? []
        guard let stated = fields[12]?.asBytes else { return }
        let times: [UInt64] = try CBOR(canonical: stated).asArray?.compactMap(\.asUnsigned) ?? []
        for index in stride(from: 1, to: times.count, by: 2) { claims[times[index - 1]] = times[index] }
    }
}
