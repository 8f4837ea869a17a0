// Formats sizes and durations for display.

import Primitives
import SystemIO

package enum HumanReadable {
    /// Formats a byte count in powers of 1,000, such as `0 B`, `1.4 kB` or `23 MB`.
    package static func bytes(_ count: Int?) -> String {
        guard let count else { return "-" }
        guard count >= 1000 else { return "\(count) B" }
        var value = Double(count)
        var unit = 0
        while value >= 999.5, unit < 4 {
            value /= 1000
            unit += 1
        }
        let name = ["B", "kB", "MB", "GB", "TB"][unit]
        if value < 9.95 {
            let tenths = Int((value * 10).rounded())
            return "\(tenths / 10).\(tenths % 10) \(name)"
        }
        return "\(Int(value.rounded())) \(name)"
    }

    /// Formats a duration, such as `7s`, `3m12s`, `5h02m` or `12d`.
    package static func duration(seconds: Int?) -> String {
        guard let seconds else { return "-" }
        func twoDigits(_ value: Int) -> String { value < 10 ? "0\(value)" : "\(value)" }
        switch seconds {
        case ..<60: return "\(seconds)s"
        case ..<3600: return "\(seconds / 60)m\(twoDigits(seconds % 60))s"
        case ..<86_400: return "\(seconds / 3600)h\(twoDigits(seconds / 60 % 60))m"
        default: return "\(seconds / 86_400)d"
        }
    }

    /// Formats a duration below a second as `12ms`, and a longer one like `duration(seconds:)`.
    package static func duration(milliseconds: Int?) -> String {
        guard let milliseconds else { return "-" }
        return milliseconds < 1000 ? "\(milliseconds)ms" : duration(seconds: milliseconds / 1000)
    }
}

extension HumanReadable {
    /// Formats microseconds as milliseconds with two decimals, such as `0.21` or `12.40`.
    package static func milliseconds(microseconds: Int) -> String {
        let hundredths = (max(0, microseconds) + 5) / 10
        let rest = hundredths % 100
        return "\(hundredths / 100).\(rest < 10 ? "0" : "")\(rest)"
    }
}

extension HumanReadable {
    /// Formats the remaining time, such as `4m12s`. Returns nil if `time` is nil.
    package static func duration(until time: WallTime?) -> String? {
        time.map { HumanReadable.duration(seconds: max(0, Int($0.seconds) - WallTime.currentSeconds())) }
    }
}
