// Answers another host's query, but only about the workloads that its operator key covers, and only while that key is valid.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Inspection
import Primitives
import SystemIO
import Volumes
import Workloads

final class QueryServer {
    let link: HostLink
    let paths: MeshPaths
    private var checkedAt = MonotonicTime.millisecondsExcludingSuspend()

    init(_ link: HostLink, _ paths: MeshPaths) {
        self.link = link
        self.paths = paths
    }

    func serve(_ query: HostQuery) throws {
        guard !link.peer.operates.isEmpty else { throw refusal() }
        // Disable the timeout, because the caller may be blocked by a pager. The sidecar resets the connection of a lost caller.
        link.stream.setTimeout(seconds: 0)
        link.stopWatchingPeer()
        let reports = HostReports(paths: paths, covers: covers)
        switch query.kind {
        case .flows, .endedFlows, .refusals, .edges, .status, .ends, .processes:
            try send(try reports.answer(query).bytes)
        case .logs:
            try HostLogs(try LogSelection(query.details), paths, covers: covers).serve(
                send: send, pause: pause)
        case .watch:
            var watch = FlowWatch(paths: paths, workload: query.name, covers: covers)
            while true {
                try send(JSON.list(watch.records()).bytes)
                try pause(milliseconds: 200)
            }
        case .top:
            var watch = TopWatch(paths: paths, workload: query.name, covers: covers)
            while true {
                try send(try watch.report().bytes)
                guard let interval = query.details["milliseconds"].integer else { break }
                try pause(milliseconds: min(max(interval, 200), 3_600_000))
            }
        case .exec, .run: try ProgramServer(query, self).run()
        case .ports: try send(ClosedPorts.answer(query, from: link.peer.host, paths).bytes)
        case .ownFiles:
            try send(JSON.list(OwnFiles.here(paths).filter { covers($0.workload) }.map(\.json)).bytes)
        case .discard: try discard(try DataDiscard(query))
        case .runs: try send(try RunRecords(paths).answer(query, covers: covers).bytes)
        case .upgrade: try upgrade(query)
        }
        try link.send(.done)
    }

    /// Discards workloads' data, unless it includes a volume of a workload that the caller may not operate.
    private func discard(_ data: DataDiscard) throws {
        let users: [WorkloadName] = StoredOrders.specs(in: paths).filter {
            $0.value.volumes.contains(where: data.volumes.contains)
        }.map(\.key)
        if let name = (data.owners + users).first(where: { !covers($0.description) }) {
            throw refusal(of: name.description)
        }
        AgentLog.write(
            "\(link.peer.host) discards data of \(data.owners.map(\.description).joined(separator: ", "))")
        let directories = MeshDirectories(runtimeDirectory: paths.runtime, stateDirectory: paths.state)
        try send(JSON.list(try data.perform(directories).map(JSON.text)).bytes)
    }

    func covers(_ workload: String) -> Bool { link.peer.mayOperate([workload]) }

    func refusal(of workload: String? = nil) -> CommandError {
        CommandError(
            "\(link.peer.host) has no valid operator key\(workload.map { " for \($0)" } ?? "")",
            fix: "run this command on a manager (see mesh hosts)")
    }

    func send(_ bytes: [UInt8]) throws {
        try checkKey()
        try link.send(.bytes(bytes))
    }

    /// Throws if the caller's operator key was revoked or has expired. The check runs at most once a second.
    func checkKey() throws {
        guard MonotonicTime.millisecondsExcludingSuspend() - checkedAt >= 1_000 else { return }
        let before = link.peer.operates
        try link.checkPeer(paths)
        guard link.peer.operates == before else { throw refusal() }
        checkedAt = MonotonicTime.millisecondsExcludingSuspend()
    }

    /// Sleeps for `milliseconds`, and exits the process if the caller disconnects.
    func pause(milliseconds: Int) throws {
        if Poll.wait(for: .input(link.stream.descriptor), milliseconds: milliseconds) == .ready { _exit(0) }
    }
}
