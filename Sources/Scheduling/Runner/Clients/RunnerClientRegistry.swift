// The runner's listening socket, its open connections, and the clients that watch its state.

import Glibc
import Identity
import Orders
import Primitives
import Workloads

final class RunnerClientRegistry {
    private let listener: Int32
    private let poller: EventPoller
    private var listenerToken: UInt64 = 0
    /// The number of open connections, including the connections of clients that watch the runner's state.
    private var count = 0
    private var watchers = StateWatcherRegistry<RunnerStateSnapshot>()

    init(listener: Int32, poller: EventPoller) {
        self.listener = listener
        self.poller = poller
        listenerToken = poller.watch(listener, as: .listener)
    }

    var isEmpty: Bool { count == 0 }
    var watcherCount: Int { watchers.count }

    func acceptConnection() {
        guard let client = RunnerClientConnection.accept(from: listener) else { return }
        guard count - watchers.count < Limits.runnerClientsMaximum else {
            close(client.socket)
            return
        }
        count += 1
        poller.watch(client.socket, as: .client(client))
    }

    /// Closes a connection, and returns whether it was a watcher.
    func disconnect(_ client: RunnerClientConnection, _ token: UInt64) -> Bool {
        poller.removeToken(token)
        close(client.socket)
        count -= 1
        return watchers.removeWatcher(token)
    }

    /// Registers a watch request. Returns false if there are too many watchers.
    func addWatcher(_ token: UInt64, after revision: UInt64) -> Bool {
        watchers.addWatcher(token, knownRevision: revision)
    }

    /// Responds to the watchers whose known revision is out of date.
    func notifyWatchers(of state: () -> RunnerStateSnapshot) {
        for token in watchers.updateStateAndTakeWatchersToNotify(to: state) {
            guard case .client(let client)? = poller.sources[token] else { continue }
            if !client.send(.revision(watchers.revision)) { shutdown(client.socket, Int32(SHUT_RDWR)) }
        }
    }

    func replaceListeningSocket(with socket: Int32) {
        poller.unwatch(listener, listenerToken)
        RuntimeDirectoryRecovery.replaceDescriptor(listener, by: socket)
        listenerToken = poller.watch(listener, as: .listener)
    }
}
