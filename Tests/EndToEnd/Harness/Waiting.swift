// Polling for a condition, with a deadline that only a failing test reaches.

import Foundation
import Testing

/// How long anything may take on a slow, loaded machine. Never a measurement.
/// Short tests stay below a permit's lease, so that its end can't pass for a cut.
var timeout: Duration { Turn.current?.schedule.demand == .short ? .seconds(25) : .seconds(45) }

/// A poll that runs a command takes a processor from the programs that it waits for. The pause is therefore a multiple of the poll's
/// duration, and the multiple grows with the wait: a long wait is for a timer or a lease, which polling doesn't shorten.
func pause(afterPollOf duration: Duration, waited: Duration) -> Duration {
    min(max(duration * (2 + 2 * (waited / .seconds(1))), .milliseconds(10)), .seconds(1))
}

/// Polls until the result isn't nil.
func awaited<Value>(
    _ what: @autoclosure () -> String, within limit: Duration = timeout,
    sourceLocation: SourceLocation = #_sourceLocation,
    _ question: () async throws -> Value?
) async throws -> Value {
    let firstStart = ContinuousClock.now
    let deadline = firstStart + limit
    while true {
        let start = ContinuousClock.now
        if let value = try await question() { return value }
        // A slow poll reports the state at its start.
        if start > deadline {
            let failure = "\(what()) did not come about within \(limit)"
            Issue.record(Comment(rawValue: failure), sourceLocation: sourceLocation)
            throw HarnessError(failure)
        }
        try await Task.sleep(for: pause(afterPollOf: .now - start, waited: start - firstStart))
    }
}

/// Polls until the condition holds.
func eventually(
    _ what: @autoclosure () -> String, within limit: Duration = timeout,
    sourceLocation: SourceLocation = #_sourceLocation,
    _ condition: () async throws -> Bool
) async throws {
    _ = try await awaited(what(), within: limit, sourceLocation: sourceLocation) {
        try await condition() ? true : nil
    }
}
