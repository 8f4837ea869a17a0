// The clients that wait for a change of the runner's state (`RunnerRequest.watch`).
//
// The runner compares its state with the previous snapshot, so code that changes the state needn't report the change. A routine
// heartbeat leaves the state equal, and wakes no watcher.

import Identity
import Primitives

struct StateWatcherRegistry<State: Equatable> {
    /// The current revision of the state. Never 0, because a watcher passes 0 in its first request.
    private(set) var revision: UInt64 = 1
    /// The state at `revision`; nil while there are no watchers.
    private var state: State?
    private var connections: Set<UInt64> = []
    /// The revision given in each pending watch request, keyed by connection.
    private var requests: [UInt64: UInt64] = [:]

    var count: Int { connections.count }

    /// Registers a watch request, replacing the connection's pending one. Returns false if there are too many watchers.
    mutating func addWatcher(_ connection: UInt64, knownRevision known: UInt64) -> Bool {
        guard connections.contains(connection) || count < Limits.runnerWatchersMaximum else { return false }
        connections.insert(connection)
        requests[connection] = known
        return true
    }

    /// Removes a connection, and returns whether it was a watcher.
    @discardableResult
    mutating func removeWatcher(_ connection: UInt64) -> Bool {
        defer { if connections.isEmpty { state = nil } }
        requests[connection] = nil
        return connections.remove(connection) != nil
    }

    /// Increments `revision` if the state has changed. Changes are counted even while a watcher has no pending request, because
    /// the watcher may read a state that changes back before its next request.
    ///
    /// - Parameter current: returns the current state. Called only while there are watchers.
    /// - Returns: the connections to answer with `revision`.
    mutating func updateStateAndTakeWatchersToNotify(to current: () -> State) -> [UInt64] {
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
    /// The maximum number of watchers: each client may open a second connection to watch for changes.
    static let runnerWatchersMaximum: Int = runnerClientsMaximum
}
