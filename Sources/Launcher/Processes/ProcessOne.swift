// An image's program as process 1 of a pid namespace below init's, and the signals that init sends to it.
//
// Theory of operation
//
//   The kernel drops a signal for which process 1 has no handler, so `sleep` would outlast every stop timeout. Init looks at
//   the program's signal masks first. If the default action is due, init causes it by SIGKILL or SIGSTOP, and reports the end
//   as one by the first signal.
//
//   Init never looks again after it has sent a signal: a program may remove its handler, and then save its data.

import CLinuxShims
import Glibc
import SystemIO
import Workloads

struct ProcessOne {
    let process: pid_t
    /// The signal for which init has killed the program.
    private var fatalSignal: Int32?

    private static let pauseMicroseconds: useconds_t = 2_000
    /// Readings of a program that blocks the signal and never sleeps.
    private static let readingsMaximum = 50
    /// Readings of a program that blocks the signal and sleeps. A shell that forks without a pause passes two.
    private static let sleepsMinimum = 8
    /// Readings until a program has stopped: a second.
    private static let stopReadingsMaximum = 500

    init(_ process: pid_t) { self.process = process }

    /// Does for a signal what the kernel does for other processes without a handler.
    ///
    /// - Returns: false if the signal is for the program to handle.
    @discardableResult
    mutating func takeDefaultAction(of signal: Int32) -> Bool {
        let ends: Bool = SignalRoute.endsByDefault(signal) && ![0, SIGKILL, SIGSTOP].contains(signal)
        guard ends || SignalRoute.stopsByDefault(signal), isUnhandled(signal) else { return false }
        if ends { fatalSignal = fatalSignal ?? signal }
        kill(process, ends ? SIGKILL : SIGSTOP)
        return true
    }

    /// The wait status that the program would have as any other process.
    func status(_ waitStatus: Int32) -> Int32 {
        WaitStatus(raw: waitStatus) == .killed(signal: SIGKILL) ? fatalSignal ?? waitStatus : waitStatus
    }

    /// A shell blocks all signals while it forks, so only a program that keeps sleeping with the signal blocked waits for it.
    private func isUnhandled(_ signal: Int32) -> Bool {
        var sleeps = 0
        for _ in 0..<ProcessOne.readingsMaximum where sleeps < ProcessOne.sleepsMinimum {
            guard let masks = masks(), !masks.handles(signal) else { return false }
            if !masks.blocks(signal), masks.isStopped || isUnhandledWhenStopped(signal) { return true }
            if masks.isSleeping { sleeps += 1 }
            usleep(ProcessOne.pauseMicroseconds)
        }
        return false
    }

    /// The masks are empty while a program is in sigtimedwait(2), as tini is. A stop takes it out of that call.
    private func isUnhandledWhenStopped(_ signal: Int32) -> Bool {
        kill(process, SIGSTOP)
        for _ in 0..<ProcessOne.stopReadingsMaximum {
            guard let masks = masks() else { break }
            if masks.isStopped {
                if !masks.handles(signal), !masks.blocks(signal) { return true }
                break
            }
            usleep(ProcessOne.pauseMicroseconds)
        }
        kill(process, SIGCONT)
        return false
    }

    private func masks() -> SignalMasks? {
        FileBytes.text("/proc/\(process)/status").flatMap(SignalMasks.init(status:))
    }
}

/// A process's state and signal masks, from /proc/PID/status.
package struct SignalMasks: Equatable, Sendable {
    private let state: Character
    private let blocked: UInt64
    /// Caught or ignored.
    private let handled: UInt64

    /// Nil for a process that has ended.
    package init?(status: String) {
        // The first line has the program's name, in which the kernel escapes line ends.
        func value(_ name: String) -> Substring? {
            status.split(separator: "\n").first { $0.hasPrefix(name + ":\t") }?.dropFirst(name.count + 2)
        }
        func mask(_ name: String) -> UInt64? { value(name).flatMap { UInt64($0, radix: 16) } }
        guard let state = value("State")?.first, !"ZX".contains(state), let blocked = mask("SigBlk"),
            let ignored = mask("SigIgn"), let caught = mask("SigCgt")
        else { return nil }
        self.state = state
        self.blocked = blocked
        handled = ignored | caught
    }

    package var isStopped: Bool { state == "T" || state == "t" }
    package var isSleeping: Bool { state == "S" }

    package func blocks(_ signal: Int32) -> Bool { blocked >> (signal - 1) & 1 == 1 }
    package func handles(_ signal: Int32) -> Bool { handled >> (signal - 1) & 1 == 1 }
}
