// Detects from periodic readings whether a host's disk is filling up or its memory is under pressure. Performs no I/O.
//
// Theory of operation
//
//   calm ── readings are bad for a while ──► acute ── a good reading ──► cooling down ── cooldown is over ──► calm
//
//   Instances leave a host while its pressure is acute, and avoid it during the cooldown. The cooldown doubles each time the
//   pressure returns soon after a cooldown, so a program that causes pressure wherever it runs moves less and less often.

import Primitives

package struct HostResourcePressure: Hashable, Sendable {
    package enum Cause: UInt64, Sendable { case disk, memory }

    package var cause: Cause
    /// Whether the pressure is current. False during the cooldown after it has passed.
    package var isAcute: Bool

    package init(_ cause: Cause, isAcute: Bool) {
        self.cause = cause
        self.isAcute = isAcute
    }

    var item: CBOR { .array([.unsigned(cause.rawValue), .bool(isAcute)]) }

    /// Decodes a pressure report. Returns nil if this release can't read it.
    init?(_ item: CBOR) {
        guard let fields = try? CBORFields(array: item, atLeast: 2) else { return nil }
        try? self.init(fields.enumCase(0), isAcute: fields.isTrue(1))
    }
}

package struct ResourcePressureMonitor: Sendable {
    /// A measurement of disk and memory, in bytes. A total of 0 means that it couldn't be read.
    package struct Reading: Hashable, Sendable {
        package var diskFree: UInt64 = 0
        package var diskTotal: UInt64 = 0
        package var memoryAvailable: UInt64 = 0
        package var memoryTotal: UInt64 = 0
        /// The percentage of the last 10 s in which some program waited for memory, or nil if the kernel has no pressure stall
        /// information (PSI).
        package var memoryStall: Double?

        package init() {}

        /// Parses the contents of /proc/meminfo and /proc/pressure/memory.
        package mutating func parseMemoryStats(meminfo memory: String, pressure stalls: String) {
            func word(after name: String, in text: String) -> Substring? {
                let words = text.split(whereSeparator: \.isWhitespace)
                return words.firstIndex { $0 == name }.flatMap { words.dropFirst($0 + 1).first }
            }
            func meminfoBytes(_ name: String) -> UInt64? {
                word(after: name, in: memory).flatMap { UInt64($0) }.map { min($0, 1 << 50) << 10 }
            }
            if let available = meminfoBytes("MemAvailable:"), let total = meminfoBytes("MemTotal:") {
                memoryAvailable = available
                memoryTotal = total
            }
            memoryStall = word(after: "some", in: stalls)?.split(separator: "=").last.flatMap { Double($0) }
        }

        /// The amount of free space below which the disk counts as nearly full.
        package var diskReserve: UInt64 { min(diskTotal / 20, 5 << 30) }

        var cause: HostResourcePressure.Cause? {
            if diskFree < diskReserve { return .disk }
            // Require low available memory too, because a program that stalls at its own limit leaves the host's memory free.
            let isShort =
                memoryStall.map { $0 >= 10 && memoryAvailable < memoryTotal / 10 }
                ?? (memoryAvailable < memoryTotal / 25)
            return isShort ? .memory : nil
        }
    }

    package private(set) var pressure: HostResourcePressure?
    private var badSince: MonotonicTime?
    /// The time of the last reading at which the pressure was acute.
    private var acuteAt: MonotonicTime?
    private var rest = Limits.pressureRestDuration

    package init() {}

    /// Whether the last reading showed low disk space or memory.
    package var isLastReadingBad: Bool { badSince != nil }

    package mutating func updatePressure(with reading: Reading, at now: MonotonicTime) {
        let cause = reading.cause
        badSince = cause == nil ? nil : badSince ?? now
        guard let cause, let badSince,
            pressure?.isAcute == true
                || now - badSince
                    >= (cause == .disk ? Limits.diskPressureDuration : Limits.memoryPressureDuration)
        else {
            pressure?.isAcute = false
            if let acuteAt, now - acuteAt >= rest { pressure = nil }
            return
        }
        if pressure == nil, let acuteAt {
            let isRelapse = now - acuteAt < rest + Limits.pressureRelapseDuration
            rest = isRelapse ? min(rest * 2, Limits.pressureRestMaximum) : Limits.pressureRestDuration
        }
        pressure = HostResourcePressure(cause, isAcute: true)
        acuteAt = now
    }
}

extension Limits {
    /// How long readings must stay bad before the pressure counts as acute.
    static let diskPressureDuration = MonotonicTime.Duration.seconds(10)
    static let memoryPressureDuration = MonotonicTime.Duration.seconds(30)
    /// How long placement avoids a host after its pressure has passed: the initial and the maximum cooldown.
    static let pressureRestDuration = MonotonicTime.Duration.seconds(300)
    static let pressureRestMaximum = MonotonicTime.Duration.seconds(86_400)
    /// If pressure returns within this time after a cooldown, the next cooldown is doubled.
    static let pressureRelapseDuration = MonotonicTime.Duration.seconds(3_600)
}
