// A decoded wait(2) status. The C macros for this aren't available in Swift.

import Glibc

package enum WaitStatus: Equatable, Sendable {
    case exited(code: Int32)
    case killed(signal: Int32)
    case stopped(signal: Int32)
    case continued

    package init(raw: Int32) {
        if raw == 0xFFFF {
            self = .continued
        } else if raw & 0xFF == 0x7F {
            self = .stopped(signal: raw >> 8 & 0xFF)
        } else if raw & 0x7F == 0 {
            self = .exited(code: raw >> 8 & 0xFF)
        } else {
            self = .killed(signal: raw & 0x7F)
        }
    }

    package var text: String {
        switch self {
        case .exited(let code): "exit code \(code)"
        case .killed(let signal): "signal \(signal)"
        case .stopped(let signal): "stop by signal \(signal)"
        case .continued: "continued"
        }
    }

}
