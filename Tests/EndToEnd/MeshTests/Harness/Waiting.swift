// Waiting for something that will be so: asked again and again, with a deadline that only a failure meets.

import Foundation
import Testing

/// How long anything may take on a slow, loaded machine. Never a measurement.
/// Short tests stay below a permit's lease, so that its end can't pass for a cut.
var timeout: Duration { Turn.current?.schedule.demand == .short ? .seconds(25) : .seconds(45) }

/// Asks until the answer isn't nil.
func awaited<Value>(
    _ what: @autoclosure () -> String, within limit: Duration = timeout,
    sourceLocation: SourceLocation = #_sourceLocation,
    _ question: () async throws -> Value?
) async throws -> Value {
    let deadline = ContinuousClock.now + limit
    while true {
        let start = ContinuousClock.now
        if let value = try await question() { return value }
        // A slow question tells how things were when it began.
        if start > deadline {
            let failure = "\(what()) did not come about within \(limit)"
            Issue.record(Comment(rawValue: failure), sourceLocation: sourceLocation)
            throw HarnessError(failure)
        }
        // A question that runs a command would otherwise keep a processor from the programs that it waits for.
        let pause: Duration = (ContinuousClock.now - start) * 2
        try await Task.sleep(for: min(max(pause, .milliseconds(10)), .milliseconds(300)))
    }
}

/// Asks until it is so.
func eventually(
    _ what: @autoclosure () -> String, within limit: Duration = timeout,
    sourceLocation: SourceLocation = #_sourceLocation,
    _ condition: () async throws -> Bool
) async throws {
    _ = try await awaited(what(), within: limit, sourceLocation: sourceLocation) {
        try await condition() ? true : nil
    }
}
