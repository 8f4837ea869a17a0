// Schedules when this host exchanges its shared data about HTTPS sites with each other host: when the other host starts, after
// each local change, before ordering a certificate, and hourly.

import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Placement
import Primitives
import SystemIO
import Workloads

/// A task of the site agent that runs in a child process, so that a slow host or certificate authority doesn't block the agent.
final class SiteAgentSubprocess {
    /// The job's start time, from `MonotonicTime.millisecondsExcludingSuspend`.
    let begin = MonotonicTime.millisecondsExcludingSuspend()
    private var process: pid_t?
    private var pipe: [Int32] = [-1, -1]

    /// - Parameter body: runs in the child process, and returns a short result for the agent.
    init(_ body: () throws -> String) {
        guard mesh_pipe(&pipe) == 0 else { return }
        process = ChildProcess.fork(parentDeathSignal: SIGKILL) {
            let result = Result { try body() }.mapError { CommandError($0) }
            switch result {
            case .success(let text): _ = FileBytes.write(Array("+\(text)".utf8.prefix(2_000)), to: pipe[1])
            case .failure(let error):
                _ = FileBytes.write(Array("-\(error.what)\n\(error.fix)".utf8.prefix(2_000)), to: pipe[1])
            }
            return 0
        }
        close(pipe[1])
    }

    deinit { close(pipe[0]) }

    /// Returns the job's result, or nil if the job is still running.
    func resultIfFinished() -> Result<String, CommandError>? {
        if let process, ChildProcess.reapIfEnded(process) == nil { return nil }
        process = nil
        var buffer = [UInt8](repeating: 0, count: 2_000)
        let count = max(0, read(pipe[0], &buffer, buffer.count))
        let text = String(decoding: buffer[..<count].dropFirst(), as: UTF8.self)
        if buffer[0] == UInt8(ascii: "+") { return .success(text) }
        let lines = text.split(separator: "\n").map(String.init)
        return .failure(
            CommandError(
                lines.first ?? "a child process exited unexpectedly",
                fix: lines.dropFirst().last ?? "see mesh check"))
    }
}

struct SiteCredentialSyncScheduler {
    private struct PeerExchangeState {
        /// Identifies the current runner process on that host, so that a restart of the runner is detected. Nil while the host is
        /// unreachable.
        var begun: UInt64?
        var job: SiteAgentSubprocess?
        /// The start time of the last successful exchange, or nil if there was none.
        var exchangedAt: Int?
        var failures = 0
        var retriesAt = 0
        var status = SiteStatus.PeerStatus()
    }

    private static let callsMaximum = 4
    /// The time after which the agent stops waiting for an exchange with a slow host.
    private static let timeoutMilliseconds = 12_000

    private var peers: [String: PeerExchangeState] = [:]
    /// When this host was last asked to sync with all other hosts. A host whose last sync began before this time is due for another.
    private var dueSince = 0

    var isBusy: Bool { peers.values.contains { $0.job != nil } }

    /// The statuses of the reachable hosts whose last sync of HTTPS site data with this host succeeded.
    var peerStatuses: [String: SiteStatus.PeerStatus] {
        peers.filter { $1.begun != nil && $1.failures == 0 && $1.exchangedAt != nil }.mapValues(\.status)
    }

    var problems: [String: CommandError] {
        peers.filter { $1.begun != nil && !$1.status.problem.isEmpty }.mapValues {
            CommandError(refusal: $0.status.problem)
        }
    }

    /// Returns whether this host has synced its data about HTTPS sites with every other host since `time`. Hosts that are
    /// unreachable, failing or too slow are ignored.
    func haveAllResponsiveHostsSynced(since time: Int? = nil, at now: Int) -> Bool {
        peers.values.allSatisfy { peer in
            peer.begun == nil || peer.failures > 0 || peer.exchangedAt.map { $0 >= time ?? dueSince } == true
                || peer.job.map { now - $0.begin > SiteCredentialSyncScheduler.timeoutMilliseconds } == true
        }
    }

    mutating func scheduleExchanges(at now: Int) { dueSince = now }

    /// Updates the list of hosts to sync with. Forgets the past syncs with hosts that have restarted or become unreachable.
    ///
    /// - Parameter living: the statuses of the other reachable hosts.
    mutating func updatePeers(reachableHosts living: [HostStatus]) {
        for host in Set(peers.keys).union(living.map(\.host)) {
            let begun = living.first { $0.host == host }?.begun
            if peers[host]?.begun != begun {
                peers[host] = PeerExchangeState(begun: begun, job: peers[host]?.job)
            }
        }
    }

    /// Collects the results of finished exchanges, and returns whether there were any.
    mutating func reapFinishedExchanges(at now: Int) -> Bool {
        var hasEnded = false
        for (host, var peer) in peers {
            guard let job = peer.job, let result = job.resultIfFinished() else { continue }
            peer.job = nil
            hasEnded = true
            switch result {
            case .success(let text):
                peer.exchangedAt = job.begin
                peer.failures = 0
                peer.status = SiteStatus.PeerStatus(
                    hasKeys: text.hasPrefix("1"), hasLego: text.dropFirst().hasPrefix("1"),
                    problem: String(text.dropFirst(2)))
            case .failure(let error):
                peer.failures += 1
                peer.retriesAt = now + 1_000 << min(peer.failures, 8)
                if peer.failures > 1 {
                    peer.status.problem =
                        "cannot send certificates to the host: \(error.what); run mesh check there, "
                        + "and check its version"
                }
            }
            peers[host] = peer
        }
        return hasEnded
    }

    mutating func startDueExchanges(_ paths: MeshPaths, at now: Int) {
        for (host, peer) in peers where peer.begun != nil && peer.job == nil && now >= peer.retriesAt {
            // Poll a host that reports a problem every minute instead of hourly, so that the problem disappears from the status
            // soon after it is fixed.
            let duration = peer.status.problem.isEmpty ? 3_600_000 : 60_000
            let running = peers.values.count {
                $0.job.map { now - $0.begin < SiteCredentialSyncScheduler.timeoutMilliseconds } == true
            }
            guard peer.exchangedAt.map({ $0 < dueSince || now - $0 > duration }) ?? true,
                running < SiteCredentialSyncScheduler.callsMaximum
            else {
                continue
            }
            peers[host]?.job = SiteAgentSubprocess {
                let status = try SiteCredentialExchange.synchronize(with: host, paths)
                return (status.hasKeys ? "1" : "0") + (status.hasLego ? "1" : "0") + status.problem
            }
        }
    }
}
