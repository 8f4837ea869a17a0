// A test case's turn on the machine: its wait, its time limit, and the logs of its failure.

import Foundation
import Glibc
import Synchronization
import Testing

/// Every suite here has this trait. Unlike `.timeLimit`, its limit leaves out the wait for a turn.
struct Scheduled: SuiteTrait, TestTrait, TestScoping {
    let demand: Demand
    let limit: Duration

    var isRecursive: Bool { true }

    func provideScope(
        for test: Test, testCase: Test.Case?, performing function: @Sendable () async throws -> Void
    ) async throws {
        let turn = Turn(
            self, name: String(test.id.nameComponents.joined(separator: "/").prefix { $0 != "(" }))
        let observer: IssueHandlingTrait = .filterIssues { issue in
            if issue.isFailure { turn.noteFailure() }
            return true
        }
        async let ending: Void = turn.perform {
            try await observer.provideScope(for: test, testCase: testCase, performing: function)
        }
        for await _ in turn.expiry.stream {
            Issue.record("\(turn.name) took more than \(limit)", sourceLocation: test.sourceLocation)
            // The return cancels the test, and waits for its end.
            return
        }
        try await ending
    }
}

extension Trait where Self == Scheduled {
    static var scheduled: Scheduled { scheduled(.short) }

    static func scheduled(_ demand: Demand, minutes: Int = 15) -> Scheduled {
        Scheduled(demand: demand, limit: .seconds(60 * minutes))
    }
}

final class Turn: Sendable {
    @TaskLocal static var current: Turn?

    /// The timers have a thread of their own, since tests that hang may block all of Swift's.
    private static let timers = DispatchQueue(label: "time limits")
    /// The time that a cancelled test has to end its hosts.
    private static let cancellationTimeout = Duration.seconds(120)

    private struct State {
        /// Nil while the test's clock is stopped.
        var start: ContinuousClock.Instant?
        /// The turn's number in the scheduler.
        var number: Int?
        var meter: ProcessorMeter?
        var hasFailed = false
        var occurrences: [String: Int] = [:]
    }

    let schedule: Scheduled
    /// `Suite/function`
    let name: String
    /// Yields when the time is over, and finishes when the test ends.
    fileprivate let expiry = AsyncStream<Void>.makeStream()
    private let state = Mutex(State())

    fileprivate init(_ schedule: Scheduled, name: String) {
        self.schedule = schedule
        self.name = name
    }

    /// Waits until the running test may make its hosts. The test keeps its turn until it ends.
    static func take(hosts: Int) async throws -> Turn {
        guard let turn = current else { throw HarnessError("this test's suite lacks the trait .scheduled") }
        guard turn.state.withLock({ $0.number == nil }) else { return turn }
        turn.state.withLock { $0.start = nil }
        let number = await Scheduler.shared.enter(turn.schedule.demand, hosts: hosts)
        turn.state.withLock { ($0.number, $0.meter) = (number, ProcessorMeter()) }
        turn.startClock()
        return turn
    }

    /// Exists from the start of the turn until the test ends.
    var meter: ProcessorMeter? { state.withLock { $0.meter } }

    /// Counts how often this test has passed the key, starting at 1.
    func occurrence(of key: String) -> Int {
        state.withLock {
            $0.occurrences[key, default: 0] += 1
            return $0.occurrences[key, default: 0]
        }
    }

    /// Runs a test's body, and then ends its hosts. After a failure their logs are kept first.
    func run(_ body: () async throws -> Void, finally end: () async -> Void) async throws {
        var failure: (any Error)?
        do { try await body() } catch { failure = error }
        // A skip cancels the task, and throws.
        if failure != nil, !Task.isCancelled { noteFailure() }
        if state.withLock({ $0.hasFailed }) { keepLogs() }
        await end()
        if let failure { throw failure }
    }

    fileprivate func noteFailure() { state.withLock { $0.hasFailed = true } }

    fileprivate func perform(_ test: @Sendable () async throws -> Void) async throws {
        startClock()
        defer { finish() }
        try await Turn.$current.withValue(self) { try await test() }
    }

    private func finish() {
        expiry.continuation.finish()
        let last = state.withLock { exchange(&$0, with: State()) }
        guard let number = last.number, let start = last.start else { return }
        let elapsed = String(format: "%.1f", (.now - start) / .seconds(1))
        let processor: String = last.meter?.seconds.map { String(format: "%.1f", $0) } ?? "unknown"
        last.meter?.stop()
        Turn.say("TIME: \(processor) s processor, \(elapsed) s elapsed: \(name)")
        Task { await Scheduler.shared.leave(number) }
    }

    private func startClock() {
        let start = ContinuousClock.now
        state.withLock { $0.start = start }
        func after(_ duration: Duration, _ action: @escaping @Sendable (Turn) -> Void) {
            Turn.timers.asyncAfter(deadline: .now() + duration / .seconds(1)) {
                if self.state.withLock({ $0.start == start }) { action(self) }
            }
        }
        after(schedule.limit) { turn in
            turn.noteFailure()
            turn.expiry.continuation.yield()
        }
        after(schedule.limit + Turn.cancellationTimeout) { turn in
            turn.keepLogs()
            for mesh in Mesh.living.withLock({ $0 }) { mesh.leftovers.killProcesses() }
            Turn.say("error: the test \(turn.name) hangs")
            exit(1)
        }
    }

    private func keepLogs() {
        for mesh in Mesh.living.withLock({ $0 }) where mesh.turn === self { mesh.keepLogs() }
    }

    static func say(_ line: String) { FileHandle.standardError.write(Data((line + "\n").utf8)) }
}
