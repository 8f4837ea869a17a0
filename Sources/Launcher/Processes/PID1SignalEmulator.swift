// Emulates default signal actions for an image's program that runs as PID 1 of a namespace nested in init's.
//
// Theory of operation
//
//   The kernel drops signals for which PID 1 has no handler, so `sleep` would outlast every stop timeout. Init therefore checks
//   the program's signal masks first. If the default action applies, init sends SIGKILL or SIGSTOP instead, and reports the exit
//   as caused by the original signal.
//
//   Init doesn't check again after sending a signal, because a program may remove its handler and then save its data.

import CLinuxShims
import Glibc
import SystemIO
import Workloads

struct PID1SignalEmulator {
    let process: pid_t
    /// The original signal, if init has killed the program with SIGKILL in its place.
    private var fatalSignal: Int32?

    private static let pauseMicroseconds: useconds_t = 2_000
    /// The maximum number of times to read the signal masks of a program that blocks the signal and never sleeps.
    private static let readingsMaximum = 50
    /// How many times the program must be seen sleeping with a signal blocked before it counts as waiting for that signal. Two
    /// observations are too few for a shell that forks continuously.
    private static let sleepsMinimum = 8
    /// The maximum number of checks while waiting for the program to stop, which add up to one second.
    private static let stopReadingsMaximum = 500

    init(_ process: pid_t) { self.process = process }

    /// Terminates or stops the program if it has no handler for `signal`, as the kernel does for other processes.
    ///
    /// - Returns: false if the signal should be delivered to the program instead.
    @discardableResult
    mutating func emulateDefaultActionIfUnhandled(for signal: Int32) -> Bool {
        let ends: Bool =
            LauncherSignalAction.terminatesByDefault(signal) && ![0, SIGKILL, SIGSTOP].contains(signal)
        guard ends || LauncherSignalAction.stopsByDefault(signal), isNeitherHandledNorAwaited(signal) else {
            return false
        }
        if ends { fatalSignal = fatalSignal ?? signal }
        kill(process, ends ? SIGKILL : SIGSTOP)
        return true
    }

    /// Returns the wait status that the program would have had if it weren't PID 1.
    func waitStatusWithOriginalSignal(_ waitStatus: Int32) -> Int32 {
        WaitStatus(raw: waitStatus) == .killed(signal: SIGKILL) ? fatalSignal ?? waitStatus : waitStatus
    }

    /// Returns whether the program neither handles nor waits for `signal`. A shell blocks all signals while it forks, so a
    /// blocked signal counts as awaited only if the program keeps sleeping.
    private func isNeitherHandledNorAwaited(_ signal: Int32) -> Bool {
        var sleeps = 0
        for _ in 0..<PID1SignalEmulator.readingsMaximum where sleeps < PID1SignalEmulator.sleepsMinimum {
            guard let masks = readSignalMasks(), !masks.handles(signal) else { return false }
            if !masks.blocks(signal), masks.isStopped || stopAndCheckIfUnhandled(signal) { return true }
            if masks.isSleeping { sleeps += 1 }
            usleep(PID1SignalEmulator.pauseMicroseconds)
        }
        return false
    }

    /// Stops the program with SIGSTOP, and returns whether `signal` is still neither handled nor blocked. The stop interrupts
    /// sigtimedwait(2), during which the signal masks of a program such as tini look empty. The program is resumed unless the
    /// result is true.
    private func stopAndCheckIfUnhandled(_ signal: Int32) -> Bool {
        kill(process, SIGSTOP)
        for _ in 0..<PID1SignalEmulator.stopReadingsMaximum {
            guard let masks = readSignalMasks() else { break }
            if masks.isStopped {
                if !masks.handles(signal), !masks.blocks(signal) { return true }
                break
            }
            usleep(PID1SignalEmulator.pauseMicroseconds)
        }
        kill(process, SIGCONT)
        return false
    }

    private func readSignalMasks() -> SignalMasks? {
        FileBytes.readText("/proc/\(process)/status").flatMap(SignalMasks.init(status:))
    }
}

/// A process's state and signal masks, from /proc/PID/status.
package struct SignalMasks: Equatable, Sendable {
    private let state: Character
    private let blocked: UInt64
    /// The mask of signals that are caught or ignored.
    private let handled: UInt64

    /// Parses the contents of /proc/PID/status. Returns nil if the process has exited or a field is missing.
    package init?(status: String) {
        // Splitting into lines is safe, because the kernel escapes newlines in the program's name on the first line.
        func statusField(_ name: String) -> Substring? {
            status.split(separator: "\n").first { $0.hasPrefix(name + ":\t") }?.dropFirst(name.count + 2)
        }
        func signalMask(_ name: String) -> UInt64? { statusField(name).flatMap { UInt64($0, radix: 16) } }
        guard let state = statusField("State")?.first, !"ZX".contains(state),
            let blocked = signalMask("SigBlk"),
            let ignored = signalMask("SigIgn"), let caught = signalMask("SigCgt")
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
