// Supervises the several programs of one workload, which share its network and its sidecar. The supervisor decides which programs
// to start and stop, and when the workload exits. Performs no I/O: the time is an argument, and the actions are returned.
//
// Theory of operation
//
//   idle ── due ──► running ── exited ──► idle, either with a restart delay that doubles, or permanently
//
//   A program with dependencies is started once those programs have started, or have exited with code 0.
//
//   The `ends` setting names the programs whose exit ends the workload. Once they have exited permanently, all other programs are
//   asked to stop. After a timeout, the workload exits even if some programs still run. A request to stop the workload goes to
//   each program, and no program is restarted.

import Identity
import Primitives

/// The state of one program, for display.
package struct ProgramStatus: Hashable, Sendable {
    package var name: String
    package var isRunning: Bool
    /// Whether the program isn't running, but is waiting to be started, after a delay or after its dependencies.
    package var startsAgain: Bool
    /// The start time of the current run, in milliseconds since 1970; 0 if the program isn't running.
    package var since: UInt64
    package var restarts: UInt64
    /// The wait(2) status of the last run.
    package var lastEnd: Int32?
}

package struct ProgramSupervisor: Sendable {
    package enum Action: Hashable, Sendable {
        case start(Int)
        /// Signal every running program.
        case signal(Int32)
    }

    package enum Phase: Hashable, Sendable {
        /// The program isn't running. `due` is its next start time, or nil if it has exited permanently.
        case idle(due: MonotonicTime?)
        case running(since: MonotonicTime)
    }

    package struct ProgramRunState: Sendable {
        package let program: WorkloadProgram
        package fileprivate(set) var phase: Phase
        package fileprivate(set) var starts: UInt64 = 0
        package fileprivate(set) var lastEnd: Int32?
        fileprivate var failures: UInt64 = 0

        package var isRunning: Bool { if case .running = phase { true } else { false } }
        fileprivate var hasFinished: Bool { phase == .idle(due: nil) }
    }

    package private(set) var entries: [ProgramRunState]
    private let ends: String
    /// The wait status that the workload will exit with, once that is decided.
    private var decided: Int32?
    /// Whether the workload is stopping, so that no more programs are started.
    private var isEnding = false
    private var killAt: MonotonicTime?
    /// The workload's final wait status; nil until it has finished.
    package private(set) var outcome: Int32?

    /// - Parameter ends: `all`, `any`, or the name of the program whose exit ends the workload.
    package init(_ programs: [WorkloadProgram], ends: String, at now: MonotonicTime) {
        entries = programs.map { ProgramRunState(program: $0, phase: .idle(due: now)) }
        self.ends = ends
    }

    // MARK: Events

    package mutating func recordProgramStart(_ index: Int, at now: MonotonicTime) {
        entries[index].phase = .running(since: now)
        entries[index].starts += 1
    }

    package mutating func recordProgramExit(_ index: Int, waitStatus: Int32, at now: MonotonicTime) {
        var entry = entries[index]
        if case .running(let since) = entry.phase, now - since >= Limits.restartPauseMaximum {
            entry.failures = 0
        }
        entry.failures += 1
        entry.lastEnd = waitStatus
        let isAgain = !isEnding && entry.program.restart.shouldRestart(after: waitStatus)
        entry.phase = .idle(
            due: isAgain ? now + WorkloadSpec.RestartPolicy.restartDelay(afterFailures: entry.failures) : nil)
        entries[index] = entry
    }

    /// Records that the workload is stopping, and cancels all pending starts.
    package mutating func beginStopping() {
        isEnding = true
        for index in entries.indices where !entries[index].isRunning {
            entries[index].phase = .idle(due: nil)
        }
    }

    // MARK: Due actions

    package mutating func takeDueActions(at now: MonotonicTime) -> [Action] {
        var orders: [Action] = []
        cancelBlockedPrograms()
        if decided == nil, let status = exitStatusIfFinished {
            decided = status
            beginStopping()
            killAt = now + Limits.programsEndingDuration
            if entries.contains(where: \.isRunning) { orders.append(.signal(ProgramSupervisor.terminate)) }
        }
        if let decided, killAt.map({ $0 <= now }) == true || !entries.contains(where: \.isRunning) {
            outcome = decided
            return []
        }
        for index in entries.indices where areDependenciesMet(index) {
            if case .idle(let due?) = entries[index].phase, due <= now { orders.append(.start(index)) }
        }
        return orders
    }

    // MARK: Dependencies

    private func dependencies(ofProgramAt index: Int) -> [(entry: ProgramRunState, isCompleted: Bool)] {
        entries[index].program.needs.compactMap { need in
            entries.first { $0.program.name == need.name }.map { ($0, need.isCompleted) }
        }
    }

    private func areDependenciesMet(_ index: Int) -> Bool {
        dependencies(ofProgramAt: index).allSatisfy { other, isCompleted in
            isCompleted ? !other.isRunning && other.lastEnd == 0 : other.starts > 0
        }
    }

    /// Marks as finished, without starting them, the programs that depend on a permanently failed program.
    private mutating func cancelBlockedPrograms() {
        for _ in entries {
            for index in entries.indices where entries[index].starts == 0 && !entries[index].hasFinished {
                let isHopeless = dependencies(ofProgramAt: index).contains { other, isCompleted in
                    other.hasFinished && (isCompleted ? other.lastEnd != 0 : other.starts == 0)
                }
                if isHopeless { entries[index].phase = .idle(due: nil) }
            }
        }
    }

    /// The number of SIGTERM.
    private static let terminate: Int32 = 15

    /// The wait status that the workload should exit with; nil while it should keep running.
    private var exitStatusIfFinished: Int32? {
        let over = entries.filter(\.hasFinished)
        switch ends {
        case "any": return over.first?.lastEnd ?? (over.isEmpty ? nil : 0)
        case "all":
            guard entries.allSatisfy({ $0.hasFinished || $0.program.isHelper }) else { return nil }
            return over.compactMap(\.lastEnd).first { $0 != 0 } ?? 0
        default:
            // Exit when the program that `ends` names has finished. If no program has that name, exit when all programs have finished.
            let named = entries.first { $0.program.name == ends }
            guard named?.hasFinished == true || over.count == entries.count else { return nil }
            return named?.lastEnd ?? 0
        }
    }

    package var nextDeadline: MonotonicTime? {
        entries.indices.reduce(decided == nil ? nil : killAt) { next, index in
            if case .idle(let due) = entries[index].phase, areDependenciesMet(index) {
                .earlier(next, due)
            } else {
                next
            }
        }
    }

    /// Returns the status of each program.
    ///
    /// - Parameter wall: the wall-clock time at `now`, in milliseconds since 1970.
    package func programStatuses(at now: MonotonicTime, wallMilliseconds wall: UInt64) -> [ProgramStatus] {
        entries.map { entry in
            var since: UInt64 = 0
            if case .running(let begin) = entry.phase { since = wall - min(wall, (now - begin).milliseconds) }
            return ProgramStatus(
                name: entry.program.name, isRunning: entry.isRunning,
                startsAgain: !entry.isRunning && !entry.hasFinished, since: since,
                restarts: entry.starts > 0 ? entry.starts - 1 : 0, lastEnd: entry.lastEnd)
        }
    }
}

extension WorkloadSpec.RestartPolicy {
    /// Returns whether this policy restarts a program that has exited with the given wait(2) status.
    package func shouldRestart(after waitStatus: Int32) -> Bool {
        switch self {
        case .always: true
        case .never: false
        case .onFailure: !WorkloadSpec.RestartPolicy.isCleanExit(waitStatus)
        }
    }

    /// Returns whether a wait status is a clean exit: code 0, or termination by SIGHUP, SIGINT, SIGPIPE or SIGTERM.
    package static func isCleanExit(_ waitStatus: Int32) -> Bool {
        waitStatus == 0 || [1, 2, 13, 15].contains(waitStatus)
    }

    /// Returns the delay before a restart, after `failures` consecutive unexpected exits.
    package static func restartDelay(afterFailures failures: UInt64) -> MonotonicTime.Duration {
        min(Limits.restartPause * (1 << min(max(failures, 1) - 1, 20)), Limits.restartPauseMaximum)
    }
}

extension Limits {
    package static let workloadProgramsMaximum = 32
    /// The time that the remaining programs get to exit once the programs that `ends` names have finished.
    package static let programsEndingDuration = MonotonicTime.Duration.seconds(10)
}

// MARK: - Encoding

extension ProgramStatus {
    package static func encodeList(_ standings: [ProgramStatus]) -> [UInt8] {
        CBOR.array(
            standings.map {
                .array([
                    .text($0.name), .bool($0.isRunning), .unsigned($0.since), .unsigned($0.restarts),
                    $0.lastEnd.map { .unsignedBitPattern(of: $0) } ?? .null,
                    .bool($0.startsAgain),
                ])
            }
        ).encoded()
    }

    /// Decodes a list of statuses. Returns nil if the bytes are invalid.
    package static func decodeList(_ bytes: [UInt8]) -> [ProgramStatus]? {
        try? CBOR(canonical: bytes).asArray?.map { item in
            let fields = try CBORFields(array: item, count: 6)
            return try ProgramStatus(
                name: fields.text(0), isRunning: fields.bool(1), startsAgain: fields.bool(5),
                since: fields.unsigned(2), restarts: fields.unsigned(3),
                lastEnd: fields[4]?.asUnsigned.map { Int32(truncatingIfNeeded: $0) })
        }
    }
}
