// The settings for autoscaling a workload by its instances' usage: `instances: {min: 2, max: 10, cpu: 70%}`. Performs no I/O.

import Primitives

package struct AutoscalingRange: Hashable, Sendable {
    /// The target for each instance's average usage.
    package enum UsageTarget: Hashable, Sendable {
        /// A percentage of the resources that the instance reserves.
        case share(UInt64)
        /// An absolute amount per instance, in thousandths of a processor or in bytes.
        case each(UInt64)
    }

    package var least: UInt64 = 1
    package var most: UInt64 = 0
    package var processor: UsageTarget?
    package var memory: UsageTarget?
    /// How long more instances must be needed before scaling up; nil for never.
    package var upAfter: MonotonicTime.Duration? = .seconds(0)
    /// How long fewer instances must suffice before scaling down; nil for never.
    package var downAfter: MonotonicTime.Duration? = Limits.scaleDownDuration

    package init() {}

    package func clamped(_ count: UInt64) -> UInt64 { min(max(count, least), max(least, most)) }
}

extension Limits {
    package static let scaleDownDuration = MonotonicTime.Duration.seconds(300)
    /// The maximum autoscaling target, in percent of the reservation. It exceeds 100, because a program may use more than it reserves.
    package static let rangeShareMaximum: UInt64 = 10_000
}

// MARK: - Parsing and printing

extension AutoscalingRange {
    private static let fix = "write {min: 2, max: 10, cpu: 70%}"

    /// Parses one setting of the `instances` key: `least=2`, `most=10`, `processor=70%`, `memory=512MiB`, `up=1m` or `down=never`.
    package mutating func parseSetting(_ name: String, _ text: String) throws(ConfigurationError) {
        switch name.lowercased() {
        case "least", "min", "minimum": least = try AutoscalingRange.parseInstanceCount(text)
        case "most", "max", "maximum": most = try AutoscalingRange.parseInstanceCount(text)
        case "processor", "processors", "cpu", "cpus":
            processor = try AutoscalingRange.parseUsageTarget(text) {
                let isMilli = $0.hasSuffix("m")
                return Double(isMilli ? String($0.dropLast()) : $0).map { isMilli ? $0 : $0 * 1_000 }
            }
        case "memory":
            memory = try AutoscalingRange.parseUsageTarget(text, ConfigurationGrammar.parseByteCount)
        case "up": upAfter = try AutoscalingRange.parseScalingDelay(text)
        case "down": downAfter = try AutoscalingRange.parseScalingDelay(text)
        default: throw ConfigurationError("instances has no key \(name)", fix: AutoscalingRange.fix)
        }
    }

    private static func parseInstanceCount(_ text: String) throws(ConfigurationError) -> UInt64 {
        guard case .number(let count) = try ConfigurationGrammar.parseInstanceCount(text), count > 0 else {
            throw ConfigurationError("\(text) is not a valid number of instances", fix: fix)
        }
        return count
    }

    private static func parseUsageTarget(
        _ text: String, _ number: (String) -> Double?
    ) throws(ConfigurationError) -> UsageTarget {
        if text.hasSuffix("%") {
            let digits = text.dropLast().filter { $0 != " " }
            guard let share = UInt64(digits), (1...Limits.rangeShareMaximum).contains(share) else {
                throw ConfigurationError(
                    "\"\(text)\" is not a valid percentage of the reservation", fix: "use a value such as 70%"
                )
            }
            return .share(share)
        }
        guard let number = number(text), number >= 1, number <= 0x1p60 else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid scaling target",
                fix: "use a percentage of the reservation, such as 70%, or an amount")
        }
        return .each(UInt64(number.rounded()))
    }

    private static func parseScalingDelay(_ text: String) throws(ConfigurationError)
        -> MonotonicTime.Duration?
    {
        if text.lowercased() == "never" { return nil }
        let duration = try ConfigurationGrammar.parseDuration(text)
        guard duration <= Limits.scaleDurationMaximum else {
            throw ConfigurationError("the scaling delay \(text) is too long", fix: "use at most 1h, or never")
        }
        return duration
    }

    /// The settings as written in a config file.
    var value: ConfigurationValue {
        func text(_ amount: UsageTarget, _ unit: String) -> ConfigurationValue {
            switch amount {
            case .share(let share): .text("\(share)%")
            case .each(let number): .text("\(number)\(unit)")
            }
        }
        func text(_ duration: MonotonicTime.Duration?) -> ConfigurationValue {
            .text(duration.map(ConfigurationGrammar.formatDuration) ?? "never")
        }
        var fields: [(name: String, value: ConfigurationValue)] = [
            ("least", .text("\(least)")), ("most", .text("\(most)")),
        ]
        if let processor { fields.append(("processor", text(processor, "m"))) }
        if let memory { fields.append(("memory", text(memory, ""))) }
        if upAfter != .seconds(0) { fields.append(("up", text(upAfter))) }
        if downAfter != Limits.scaleDownDuration { fields.append(("down", text(downAfter))) }
        return .fields(fields)
    }
}

extension Limits {
    package static let scaleDurationMaximum = MonotonicTime.Duration.seconds(3_600)
}

extension PlacementSettings {
    /// The error in the autoscaling settings; nil if they are consistent, or if the workload isn't autoscaled.
    package var autoscalingError: ConfigurationError? {
        guard let range else { return nil }
        if range.most < range.least {
            return ConfigurationError(
                range.most == 0
                    ? "instances has no max"
                    : "instances: min \(range.least) is greater than max \(range.most)",
                fix: "write {min: 2, max: 10, cpu: 70%}")
        }
        if range.processor == nil, range.memory == nil {
            return ConfigurationError(
                "instances has no scaling target", fix: "add cpu: 70% or memory: 70%")
        }
        if case .share? = range.processor, reserve.processors == 0 {
            return ConfigurationError(
                "scaling by CPU percentage requires a CPU reservation",
                fix: "add reserves: {processors: 0.5}")
        }
        if case .share? = range.memory, reserve.memory == 0 {
            return ConfigurationError(
                "scaling by memory percentage requires a memory reservation",
                fix: "add reserves: {memory: 512MiB}")
        }
        if isExclusive {
            return ConfigurationError(
                "an exclusive workload can't have several instances", fix: "write instances: 1")
        }
        return nil
    }
}

// MARK: - Encoding

extension AutoscalingRange {
    package var item: CBOR {
        func encodeUsageTarget(_ amount: UsageTarget?) -> CBOR {
            switch amount {
            case nil: .null
            case .share(let share)?: .array([.bool(true), .unsigned(share)])
            case .each(let number)?: .array([.bool(false), .unsigned(number)])
            }
        }
        func duration(_ duration: MonotonicTime.Duration?) -> CBOR {
            duration.map { .unsigned($0.milliseconds) } ?? .null
        }
        return .array([
            .unsigned(least), .unsigned(most), encodeUsageTarget(processor), encodeUsageTarget(memory),
            duration(upAfter),
            duration(downAfter),
        ])
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "range of instances", atLeast: 6)
        func amount(_ item: CBOR) throws(CBORError) -> UsageTarget {
            let parts = try CBORFields(array: item, of: "use of instances")
            let number = try parts.unsigned(1, in: 1...1 << 60)
            return try parts.bool(0) ? .share(number) : .each(number)
        }
        func decodeDelay(_ key: UInt64) throws(CBORError) -> MonotonicTime.Duration? {
            if fields[key] == .null { return nil }
            return try fields.duration(key, "timeout of instances", maximum: Limits.scaleDurationMaximum)
        }
        least = try fields.unsigned(0, in: 1...Limits.instancesMaximum)
        most = try fields.unsigned(1, in: least...Limits.instancesMaximum)
        processor = try fields.optionalValue(2, as: amount)
        memory = try fields.optionalValue(3, as: amount)
        upAfter = try decodeDelay(4)
        downAfter = try decodeDelay(5)
    }
}
