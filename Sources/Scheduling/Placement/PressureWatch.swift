// Whether a host's disk is filling up or its memory is under pressure, from readings over time. Pure.
//
// Theory of operation
//
//   calm ── readings are bad for a while ──► acute ── a good reading ──► remembered ── rest is over ──► calm
//
//   Work leaves a host while its pressure is acute, and avoids it while that is remembered. The rest doubles each time the
//   pressure returns, so a program that brings the pressure along moves more and more rarely.

import Primitives

package struct HostPressure: Hashable, Sendable {
    package enum Cause: UInt64, Sendable { case disk, memory }

    package var cause: Cause
    /// False once the pressure has passed, and is only remembered.
    package var isAcute: Bool

    package init(_ cause: Cause, isAcute: Bool) {
        self.cause = cause
        self.isAcute = isAcute
    }

    var item: CBOR { .array([.unsigned(cause.rawValue), .bool(isAcute)]) }

    /// Nil for one that this release can't read.
    init?(_ item: CBOR) {
        guard let fields = try? CBORFields(array: item, atLeast: 2) else { return nil }
        try? self.init(fields.choice(0), isAcute: fields.isTrue(1))
    }
}

package struct PressureWatch: Sendable {
    /// Amounts are in bytes; a total of 0 is one that can't be read.
    package struct Reading: Hashable, Sendable {
        package var diskFree: UInt64 = 0
        package var diskTotal: UInt64 = 0
        package var memoryAvailable: UInt64 = 0
        package var memoryTotal: UInt64 = 0
        /// The percentage of the last 10 s in which some program waited for memory; nil where the kernel has no PSI.
        package var memoryStall: Double?

        package init() {}

        /// Takes the texts of /proc/meminfo and /proc/pressure/memory.
        package mutating func read(memory: String, stalls: String) {
            func word(after name: String, in text: String) -> Substring? {
                let words = text.split(whereSeparator: \.isWhitespace)
                return words.firstIndex { $0 == name }.flatMap { words.dropFirst($0 + 1).first }
            }
            func bytes(_ name: String) -> UInt64? {
                word(after: name, in: memory).flatMap { UInt64($0) }.map { min($0, 1 << 50) << 10 }
            }
            if let available = bytes("MemAvailable:"), let total = bytes("MemTotal:") {
                memoryAvailable = available
                memoryTotal = total
            }
            memoryStall = word(after: "some", in: stalls)?.split(separator: "=").last.flatMap { Double($0) }
        }

        /// The disk is nearly full with less room than this.
        package var diskReserve: UInt64 { min(diskTotal / 20, 5 << 30) }

        var cause: HostPressure.Cause? {
            if diskFree < diskReserve { return .disk }
            // A program that stalls at a limit of its own leaves the host's memory free.
            let isShort =
                memoryStall.map { $0 >= 10 && memoryAvailable < memoryTotal / 10 }
                ?? (memoryAvailable < memoryTotal / 25)
            return isShort ? .memory : nil
        }
    }

    package private(set) var pressure: HostPressure?
    private var badSince: MonotonicTime?
    /// The last reading at which the pressure was acute.
    private var acuteAt: MonotonicTime?
    private var rest = Limits.pressureRestDuration

    package init() {}

    /// Whether the last reading was bad.
    package var isRising: Bool { badSince != nil }

    package mutating func note(_ reading: Reading, at now: MonotonicTime) {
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
        pressure = HostPressure(cause, isAcute: true)
        acuteAt = now
    }
}

extension Limits {
    /// Readings have to be bad for so long, before they count.
    static let diskPressureDuration = MonotonicTime.Duration.seconds(10)
    static let memoryPressureDuration = MonotonicTime.Duration.seconds(30)
    /// How long a host is avoided afterwards, the first time and at most.
    static let pressureRestDuration = MonotonicTime.Duration.seconds(300)
    static let pressureRestMaximum = MonotonicTime.Duration.seconds(86_400)
    /// Pressure that returns within this time after a rest doubles the next one.
    static let pressureRelapseDuration = MonotonicTime.Duration.seconds(3_600)
}
