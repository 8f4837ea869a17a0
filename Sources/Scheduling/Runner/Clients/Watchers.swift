// The clients that wait for a change of the runner's state (`RunnerRequest.watch`).
//
// The runner compares its state with the one that it saw last, so no code that changes the state has to report that.
// A heartbeat leaves the state equal, and wakes no watcher.

import Identity
import Primitives

struct Watchers<State: Equatable> {
    /// Never 0, which a watcher names in its first request.
    private(set) var revision: UInt64 = 1
    /// The state at that revision; nil while there are no watchers.
    private var state: State?
    private var connections: Set<UInt64> = []
    /// The revision that each unanswered request names, by its connection.
    private var requests: [UInt64: UInt64] = [:]

    var count: Int { connections.count }

    /// Takes a request, which replaces the connection's unanswered one. False if there are too many watchers.
    mutating func add(_ connection: UInt64, after known: UInt64) -> Bool {
        guard connections.contains(connection) || count < Limits.runnerWatchersMaximum else { return false }
        connections.insert(connection)
        requests[connection] = known
        return true
    }

    /// - Returns: whether the connection was a watcher's.
    @discardableResult
    mutating func remove(_ connection: UInt64) -> Bool {
        defer { if connections.isEmpty { state = nil } }
        requests[connection] = nil
        return connections.remove(connection) != nil
    }

    /// Counts changes also between a watcher's requests: the watcher may have read a state that is gone by its next one.
    ///
    /// - Parameter current: called only while there are watchers.
    /// - Returns: the connections to answer with `revision`.
    mutating func update(to current: () -> State) -> [UInt64] {
        guard !connections.isEmpty else { return [] }
        let next: State = current()
        if next != state { revision += 1 }
        state = next
        let due: [UInt64] = requests.filter { $0.value != revision }.keys.sorted()
        for connection in due { requests[connection] = nil }
        return due
    }
}

extension Limits {
    /// Each client may have a second connection, on which it watches.
    static let runnerWatchersMaximum: Int = runnerClientsMaximum
}
