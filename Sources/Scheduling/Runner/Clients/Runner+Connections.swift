// The connections of `mesh`, of the agent, and of the relay to the hosts' shared state.

import Glibc
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

extension Runner {
    func serveClient(_ asking: ClientConnection, _ token: UInt64) {
        var client = asking
        guard let requests = client.readRequests(), requests.allSatisfy({ handleRequest($0, &client, token) })
        else {
            let wasWatcher: Bool = clients.disconnect(client, token)
            // The host agent is one of the watchers, and its exit raises no other event. So record a change when a watcher or the
            // store's relay disconnects.
            if wasWatcher || relay.token == token { quiescence.recordChange(at: MonotonicTime.current()) }
            if relay.token == token {
                relay.detach()
                placing?.store?.markDisconnected()
            }
            return
        }
        poller.replaceSource(of: token, with: .client(client))
    }

    /// Handles a request. Returns false if the connection should be closed.
    private func handleRequest(_ request: RunnerRequest, _ client: inout ClientConnection, _ token: UInt64)
        -> Bool
    {
        switch request {
        case .relay:
            relay.attach(token)
            placing?.beginStoreSync()
        case .told(let key, let value):
            if key != DomainStoreState.beatKey { quiescence.recordEvent() }
            if relay.token == token {
                placing?.handleStoreEntry(key, value, at: MonotonicTime.current(), log)
            }
        case .watch(let revision):
            return clients.addWatcher(token, after: revision)
                || client.send(
                    .refused(
                        "too many clients are watching the runner: \(clients.watcherCount)",
                        fix: "try again later"))
        case .stage, .stageFormer:
            client.staged.append(request)
            // The limit allows a current and a previous order for each workload, and two more for its port relay.
            return client.staged.count <= 4 * Limits.managedWorkloadsMaximum && client.send(.done)
        default:
            history.setRequestAuthor(socket: client.socket)
            // Notify the watchers now, because the response may show a state that changes again within this iteration of the
            // event loop.
            defer { clients.notifyWatchers(of: watchedState) }
            guard request == .commit || request == .own(.commit) else {
                return client.send(response(to: request))
            }
            defer { client.staged = [] }
            return client.send(commitOrderBatch(client.staged, to: request == .commit ? placing : own))
        }
        return true
    }

    func watchedState() -> RunnerStateSnapshot {
        let now = MonotonicTime.current()
        var instances: [ManagedWorkload] = instanceReports()
        for index in instances.indices { instances[index].duration = .seconds(0) }
        return RunnerStateSnapshot(
            instances: instances, own: RunnerStateSnapshot.ScopeSnapshot(own, at: now),
            domain: placing.map { RunnerStateSnapshot.ScopeSnapshot($0, at: now) })
    }
}
