// The limits on a workload's use of its host's resources.

import Primitives

package struct ResourceLimits: Hashable, Sendable {
    /// The memory limit in bytes. For this and the other limits, 0 means unlimited.
    package var memory: UInt64 = 0
    /// The CPU limit, in thousandths of a processor.
    package var processors: UInt64 = 0
    package var processes: UInt64 = 0

    package init() {}

    package var isSet: Bool { self != ResourceLimits() }

    /// The config names of the resources that have a limit.
    package var limitedResourceNames: [String] {
        [("memory", memory), ("processors", processors), ("processes", processes)].filter { $0.1 > 0 }
            .map(\.0)
    }

    /// The combined limits of programs that share one cgroup. A resource is unlimited if any of them has no limit for it.
    package init(together limits: [ResourceLimits]) {
        func sumUnlessAnyIsUnlimited(_ amount: (ResourceLimits) -> UInt64) -> UInt64 {
            limits.contains { amount($0) == 0 } ? 0 : limits.reduce(0) { $0 + amount($1) }
        }
        (memory, processors, processes) = (
            sumUnlessAnyIsUnlimited(\.memory), sumUnlessAnyIsUnlimited(\.processors),
            sumUnlessAnyIsUnlimited(\.processes)
        )
    }

    /// Overrides these limits with those that `others` sets.
    mutating func overrideWithLimitsSet(in others: ResourceLimits) {
        if others.memory > 0 { memory = others.memory }
        if others.processors > 0 { processors = others.processors }
        if others.processes > 0 { processes = others.processes }
    }

    /// The message for a program that was killed at its memory limit.
    package var memoryLimitMessage: String {
        ResourceLimits.exceeded + " of \(ResourceLimits.formattedSize(memory)) of memory"
    }

    /// The prefix of `memoryLimitMessage`. A launcher prints that message last, and the runner recognizes it by this prefix.
    package static let exceeded = "exceeded its limit"

    /// Formats a size in the largest unit that represents it exactly, such as `64 MiB`.
    package static func formattedSize(_ bytes: UInt64) -> String {
        for (shift, name) in [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")] as [(UInt64, String)]
        where bytes > 0 && bytes & (1 << shift - 1) == 0 {
            return "\(bytes >> shift) \(name)"
        }
        return "\(bytes) bytes"
    }
}

extension ConfigurationGrammar {
    /// Parses `memory=512MiB`, `processors=0.5` or `processes=100`. Docker's and Kubernetes' names for these are accepted too.
    package static func parseResourceLimit(_ text: String, into limits: inout ResourceLimits)
        throws(ConfigurationError)
    {
        let fix = "write {memory: 512MiB, processors: 0.5, processes: 100}"
        let parts = text.split(separator: "=", maxSplits: 1).map(String.init)
        guard parts.count == 2 else {
            throw ConfigurationError("\"\(text)\" is not a valid resource limit", fix: fix)
        }
        let isNone = ["none", "-1", "unlimited"].contains(parts[1].lowercased())
        switch parts[0].lowercased() {
        case "memory": limits.memory = isNone ? 0 : try parseMemoryLimit(parts[1])
        case "processors", "cpus", "cpu": limits.processors = isNone ? 0 : try parseCPULimit(parts[1])
        case "processes", "pids":
            guard let count = isNone ? 0 : UInt64(parts[1]), count <= Limits.processLimitMaximum else {
                throw ConfigurationError("\"\(parts[1])\" is not a valid number of processes", fix: fix)
            }
            limits.processes = count
        default: throw ConfigurationError("\"\(parts[0])\" can't be limited", fix: fix)
        }
    }

    private static func parseMemoryLimit(_ text: String) throws(ConfigurationError) -> UInt64 {
        guard let bytes = parseByteCount(text), bytes <= 0x1p60 else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid memory size", fix: "use a size such as 512MiB")
        }
        guard bytes == 0 || bytes >= Double(Limits.memoryLimitMinimum) else {
            throw ConfigurationError(
                "the memory limit \"\(text)\" is too low",
                fix:
                    "use at least \(ResourceLimits.formattedSize(Limits.memoryLimitMinimum)), or 0 for no limit"
            )
        }
        return UInt64(bytes)
    }

    private static func parseCPULimit(_ text: String) throws(ConfigurationError) -> UInt64 {
        let isMilli = text.hasSuffix("m")
        guard let count = Double(isMilli ? String(text.dropLast()) : text), (0...100_000).contains(count)
        else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid number of CPUs", fix: "use a number such as 0.5")
        }
        let thousandths = UInt64((isMilli ? count : count * 1_000).rounded())
        guard count == 0 || thousandths >= Limits.processorLimitMinimum else {
            throw ConfigurationError(
                "the CPU limit \"\(text)\" is too low",
                fix: "use at least 0.01, or 0 for no limit")
        }
        return thousandths
    }
}

extension Limits {
    /// The lowest allowed memory limit, which is the same as Docker's.
    package static let memoryLimitMinimum: UInt64 = 6 << 20
    /// The lowest allowed CPU limit, in thousandths: the kernel's minimum quota of 1 ms per period of 100 ms.
    package static let processorLimitMinimum: UInt64 = 10
    /// The highest allowed process limit, which is the most processes that Linux supports.
    package static let processLimitMaximum: UInt64 = 1 << 22
}

// MARK: - Encoding

extension ResourceLimits {
    package var value: ConfigurationValue {
        var parts: [ConfigurationValue] = []
        if memory > 0 { parts.append(.text("memory=\(memory)")) }
        if processors > 0 { parts.append(.text("processors=\(processors)m")) }
        if processes > 0 { parts.append(.text("processes=\(processes)")) }
        return .list(parts)
    }

    package var item: CBOR { .array([.unsigned(memory), .unsigned(processors), .unsigned(processes)]) }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "limits")
        memory = try fields.unsigned(0)
        processors = try fields.unsigned(1)
        processes = try fields.unsigned(2)
    }
}
