// Answers a query from another host. The querying host is authorized by its operator key. The answer omits the workloads for
// which that key has no rights. The key's validity is checked again while the answer is sent.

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

final class HostQueryServer {
    let link: AuthenticatedHostConnection
    let paths: MeshPaths
    private var checkedAt = MonotonicTime.millisecondsExcludingSuspend()

    init(_ link: AuthenticatedHostConnection, _ paths: MeshPaths) {
        self.link = link
        self.paths = paths
    }

    func answerQuery(_ query: HostToHostQuery) throws {
        guard !link.peer.operates.isEmpty else { throw unauthorizedError() }
        // Disable the timeout, because the peer may be blocked by a pager. If the peer is lost, the sidecar resets the connection.
        link.stream.setTimeout(seconds: 0)
        link.disablePeerHeartbeatCheck()
        let reports = InspectionQueryHandler(paths: paths, covers: peerMayOperate)
        switch query.kind {
        case .flows, .endedFlows, .refusals, .edges, .status, .ends, .processes:
            try send(try reports.response(to: query).bytes)
        case .logs:
            try HostLogReader(try LogSelection(query.details), paths, covers: peerMayOperate).streamLogFrames(
                send: send, pause: sleepOrExitOnDisconnect)
        case .watch:
            var watch = FlowRecordFollower(paths: paths, workload: query.name, covers: peerMayOperate)
            while true {
                try send(JSON.list(watch.readNewFlowRecords()).bytes)
                try sleepOrExitOnDisconnect(milliseconds: 200)
            }
        case .top:
            var watch = TopReportSampler(paths: paths, workload: query.name, covers: peerMayOperate)
            while true {
                try send(try watch.sampleReport().bytes)
                guard let interval = query.details["milliseconds"].integer else { break }
                try sleepOrExitOnDisconnect(milliseconds: min(max(interval, 200), 3_600_000))
            }
        case .exec, .run: try RemoteExecServer(query, self).relayUntilExit()
        case .ports: try send(ClosedPortCheck.answerPortsQuery(query, from: link.peer.host, paths).bytes)
        case .ownFiles:
            try send(
                JSON.list(
                    WritableLayerData.findAllOnThisHost(paths).filter { peerMayOperate($0.workload) }.map(
                        \.json)
                ).bytes)
        case .discard: try discardWorkloadData(try ServiceDataDiscardRequest(query))
        case .runs:
            try send(try OneOffRunRegistry(paths).handleQuery(query, mayOperate: peerMayOperate).bytes)
        case .upgrade: try serveUpgradeRequest(query)
        }
        try link.send(.done)
    }

    /// Discards workloads' data. Throws if the data belongs to, or is used by, a workload that the peer may not operate.
    private func discardWorkloadData(_ data: ServiceDataDiscardRequest) throws {
        let users: [WorkloadName] = DeploymentOrderDiskReader.specs(in: paths).filter {
            $0.value.volumes.contains(where: data.volumes.contains)
        }.map(\.key)
        if let name = (data.owners + users).first(where: { !peerMayOperate($0.description) }) {
            throw unauthorizedError(of: name.description)
        }
        AgentLog.write(
            "\(link.peer.host) discards data of \(data.owners.map(\.description).joined(separator: ", "))")
        let directories = MeshDirectories(runtimeDirectory: paths.runtime, stateDirectory: paths.state)
        try send(JSON.list(try data.removeOrSetAsideLocalData(directories).map(JSON.text)).bytes)
    }

    func peerMayOperate(_ workload: String) -> Bool { link.peer.mayOperateAll([workload]) }

    func unauthorizedError(of workload: String? = nil) -> CommandError {
        CommandError(
            "\(link.peer.host) has no valid operator key\(workload.map { " for \($0)" } ?? "")",
            fix: "run this command on a manager (see mesh hosts)")
    }

    func send(_ bytes: [UInt8]) throws {
        try reverifyPeerOperatorRights()
        try link.send(.bytes(bytes))
    }

    /// Throws if the peer's certificates have become invalid, or its operator rights have changed. The check runs at most once a
    /// second.
    func reverifyPeerOperatorRights() throws {
        guard MonotonicTime.millisecondsExcludingSuspend() - checkedAt >= 1_000 else { return }
        let before = link.peer.operates
        try link.verifyPeerCertificates(paths)
        guard link.peer.operates == before else { throw unauthorizedError() }
        checkedAt = MonotonicTime.millisecondsExcludingSuspend()
    }

    /// Sleeps for `milliseconds`, and exits the process if the peer disconnects or sends anything.
    func sleepOrExitOnDisconnect(milliseconds: Int) throws {
        if Poll.wait(for: .input(link.stream.descriptor), milliseconds: milliseconds) == .ready { _exit(0) }
    }
}
