// The runner's client connections: from the `mesh` command, from the host agent, and from `DomainStoreRelayProgram`, which connects the runner
// to the hosts' shared state store.

import Glibc
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

extension Runner {
    func serveClient(_ asking: RunnerClientConnection, _ token: UInt64) {
        var client = asking
        guard let requests = client.readCompleteRequests(),
            requests.allSatisfy({ handleRequest($0, &client, token) })
        else {
            let wasWatcher: Bool = clients.disconnect(client, token)
            // Reset the idle timer when `DomainStoreRelayProgram`, or a client that watches the runner's state, disconnects. The
            // host's agent process is such a client, and its exit raises no other event.
            if wasWatcher || relay.token == token { quiescence.resetIdleTimer(at: MonotonicTime.current()) }
            if relay.token == token {
                relay.detach()
                placing?.store?.markDisconnected()
            }
            return
        }
        poller.replaceSource(of: token, with: .client(client))
    }

    /// Handles a request. Returns false if the connection should be closed.
    private func handleRequest(
        _ request: RunnerRequest, _ client: inout RunnerClientConnection, _ token: UInt64
    )
        -> Bool
    {
        switch request {
        case .relay:
            relay.setPollerToken(token)
            placing?.resetForFullStoreRead()
        case .told(let key, let value):
            if key != DomainStoreState.beatKey { quiescence.recordNonHeartbeatEvent() }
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
            // Limit the uncommitted deployment orders to four per workload: a current and a previous one, and two more for the
            // extra workload that opens its ports on hosts of earlier releases.
            return client.staged.count <= 4 * Limits.managedWorkloadsMaximum && client.send(.done)
        default:
            history.attributeChangesToClient(socket: client.socket)
            // Notify the watching clients right after responding. The response may show a runner state that changes again within
            // this iteration of the event loop.
            defer { clients.notifyWatchers(of: stateSnapshotForWatchers) }
            guard request == .commit || request == .own(.commit) else {
                return client.send(executeRequest(request))
            }
            defer { client.staged = [] }
            return client.send(commitDeploymentOrders(client.staged, to: request == .commit ? placing : own))
        }
        return true
    }

    func stateSnapshotForWatchers() -> RunnerStateSnapshot {
        let now = MonotonicTime.current()
        var instances: [ManagedWorkload] = instanceStatusReports()
        for index in instances.indices { instances[index].duration = .seconds(0) }
        return RunnerStateSnapshot(
            instances: instances, own: RunnerStateSnapshot.PlacementScopeSnapshot(own, at: now),
            domain: placing.map { RunnerStateSnapshot.PlacementScopeSnapshot($0, at: now) })
    }
}
