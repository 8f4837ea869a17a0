// The connections of `mesh`, of the agent, and of the relay to the hosts' shared state.

import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

extension Runner {
    func accept() {
        guard let client = ClientConnection.accept(from: listener) else { return }
        guard clients - watchers.count < Limits.runnerClientsMaximum else {
            close(client.socket)
            return
        }
        clients += 1
        watch(client.socket, as: .client(client))
    }

    func serve(_ asking: ClientConnection, _ token: UInt64) {
        var client = asking
        guard let requests = client.requests(), requests.allSatisfy({ serve($0, &client, token) }) else {
            sources[token] = nil
            close(client.socket)
            clients -= 1
            // The agent is a watcher, and its end is no event of its own.
            if watchers.remove(token) || relay == token { calm.disturb(at: MonotonicTime.current()) }
            if relay == token {
                relay = nil
                placing?.store?.leave()
            }
            return
        }
        sources[token] = .client(client)
    }

    /// False where the client doesn't take its answer.
    private func serve(_ request: RunnerRequest, _ client: inout ClientConnection, _ token: UInt64) -> Bool {
        switch request {
        case .relay:
            relay = token
            placing?.enterStore()
        case .told(let key, let value):
            if key != SharedStore.beatKey { calm.hasEvent = true }
            if relay == token { placing?.hear(key, value, at: MonotonicTime.current(), log) }
        case .watch(let revision):
            return watchers.add(token, after: revision)
                || client.send(
                    .refused("\(watchers.count) clients watch the runner already", fix: "try again later"))
        case .stage, .stageFormer:
            client.staged.append(request)
            // Each workload may have an order and a former one, and so may its port relay.
            return client.staged.count <= 4 * Limits.managedWorkloadsMaximum && client.send(.done)
        default:
            history.client = client.socket
            // The answer may show a state that is gone by the end of this turn of the loop.
            defer { notifyWatchers() }
            guard request == .commit || request == .own(.commit) else { return client.send(answer(request)) }
            defer { client.staged = [] }
            return client.send(commit(client.staged, to: request == .commit ? placing : own))
        }
        return true
    }
}
