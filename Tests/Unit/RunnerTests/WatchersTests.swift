import Identity
import Primitives
import Testing

@testable import Runner

@Suite("Watchers of the runner")
struct WatchersTests {
    private var watchers = StateWatcherRegistry<String>()

    private mutating func ask(_ connection: UInt64, after revision: UInt64) -> Bool {
        watchers.addWatcher(connection, knownRevision: revision)
    }

    /// The connections that are answered at each of these states.
    private mutating func answered(at states: String...) -> [[UInt64]] {
        states.map { state in watchers.updateStateAndTakeWatchersToNotify { state } }
    }

    @Test("a first request is answered at once, and the next one at a change, once")
    mutating func change() {
        #expect(ask(7, after: 0))
        #expect(answered(at: "a") == [[7]])
        #expect(ask(7, after: watchers.revision))
        #expect(ask(8, after: watchers.revision))
        #expect(answered(at: "a", "a", "b", "c") == [[], [], [7, 8], []])
    }

    @Test("a change between two requests isn't lost, even if it was undone")
    mutating func between() {
        #expect(ask(7, after: 0))
        #expect(answered(at: "a") == [[7]])
        let known = watchers.revision
        #expect(answered(at: "b", "a") == [[], []])
        #expect(ask(7, after: known))
        #expect(answered(at: "a") == [[7]])
    }

    @Test("without watchers the state isn't computed, and a former revision counts as passed")
    mutating func unwatched() {
        #expect(ask(7, after: 0))
        #expect(answered(at: "a") == [[7]])
        let known = watchers.revision
        watchers.removeWatcher(7)
        _ = watchers.updateStateAndTakeWatchersToNotify {
            Issue.record("the state was computed")
            return "b"
        }
        #expect(ask(8, after: known))
        #expect(answered(at: "a") == [[8]])
    }

    @Test("one watcher past the limit is refused, until another has left")
    mutating func limit() {
        let maximum = UInt64(Limits.runnerWatchersMaximum)
        for connection in 1...maximum { #expect(ask(connection, after: 0)) }
        #expect(!ask(maximum + 1, after: 0))
        #expect(ask(1, after: 0))
        watchers.removeWatcher(1)
        #expect(ask(maximum + 1, after: 0))
        #expect(answered(at: "a") == [Array(2...maximum + 1)])
    }
}
