// Sends queries to several hosts concurrently, through one sidecar.
//
// Theory of operation
//
//   Each query to a host runs in a child process, which connects, authenticates with this host's keys and forwards the responses.
//   So no host delays another, and a host has to wait while its responses aren't read. A host is considered unresponsive if it
//   isn't connected within the timeout, or if its heartbeats have stopped and it has sent nothing for 2 s.

import AgentLogic
import CLinuxShims
import Glibc
import HostSupport
import Placement
import Primitives
import SystemIO
import Workloads

package final class ConcurrentHostQueryClient {
    package enum Event {
        case bytes([UInt8])
        case done
        case failed(CommandError)
    }

    private struct RunningQuery {
        let process: pid_t?
        let stream: FramedStream
        var heardAt = MonotonicTime.millisecondsExcludingSuspend()
        var isConnected = false
    }

    /// The connection timeout: two seconds, or the number of seconds in MESH_HOST_TIMEOUT.
    package static var timeoutMilliseconds: Int {
        let seconds = getenv("MESH_HOST_TIMEOUT").flatMap { Int(String(cString: $0)) } ?? 2
        return min(max(seconds, 1), 3_600) * 1_000
    }

    private let hosts: [String]
    private let paths: MeshPaths
    private let socket: HostAgentSocketProvider
    private var calls: [String: RunningQuery] = [:]
    private var living: (hosts: Set<String>?, at: Int) = (nil, .min)
    private var retriesAt = 0

    package init(_ hosts: [String], _ paths: MeshPaths) throws {
        self.hosts = hosts
        self.paths = paths
        socket = try HostAgentSocketProvider(calling: hosts, paths)
    }

    deinit { for host in hostsWithOpenCalls { closeQueryAndKillChild(ofHost: host) } }

    /// The hosts whose calls are still open.
    package var hostsWithOpenCalls: [String] { Array(calls.keys) }

    package func startQuery(_ query: HostToHostQuery, toHost host: String) {
        guard let (own, theirs) = try? FramedStream.pair() else { return }
        let process: pid_t? = ChildProcess.fork(parentDeathSignal: SIGKILL) {
            runQueryInChildProcess(query, host: host, parentStream: theirs)
        }
        close(theirs.descriptor)
        calls[host] = RunningQuery(process: process, stream: own)
    }

    /// Sends each host a query that has a single response, and returns the responses by host. Hosts that fail, or take more than
    /// 20 s, are omitted.
    package func queryAllHosts(_ query: (String) -> HostToHostQuery) -> [String: JSON] {
        for host in hosts { startQuery(query(host), toHost: host) }
        var answers: [String: JSON] = [:]
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + 20_000
        while !hostsWithOpenCalls.isEmpty, MonotonicTime.millisecondsExcludingSuspend() < deadline {
            for case (let host, .bytes(let bytes)) in pollEvents(from: hostsWithOpenCalls) {
                answers[host] = JSON(parsing: bytes)
            }
        }
        return answers
    }

    /// Sends the query again to each host that is considered alive but has no query in progress. Does so at most once every 2 s.
    package func retryQueriesToLiveHosts(makeQuery query: (String) -> HostToHostQuery) {
        guard calls.count < hosts.count, MonotonicTime.millisecondsExcludingSuspend() >= retriesAt else {
            return
        }
        retriesAt = MonotonicTime.millisecondsExcludingSuspend() + 2_000
        for host in hosts where calls[host] == nil && isHostConsideredAlive(host) {
            startQuery(query(host), toHost: host)
        }
    }

    /// Waits up to `milliseconds`, and returns at most one event for each host. A `done` or `failed` event closes the call.
    package func pollEvents(from hosts: [String], milliseconds: Int32 = 100) -> [(host: String, event: Event)]
    {
        let hosts = hosts.filter { calls[$0] != nil }
        var polled = hosts.map { Poll.Source.input(calls[$0]!.stream.descriptor) }
        Poll.wait(for: &polled, milliseconds: Int(milliseconds))
        _ = socket.launch.drainStandardError()
        return zip(hosts, polled).compactMap { host, polled in
            guard let event = polled.isReady ? receive(from: host) : timeoutEvent(of: host) else {
                return nil
            }
            if case .bytes = event {} else { closeQueryAndKillChild(ofHost: host) }
            return (host, event)
        }
    }

    private func receive(from host: String) -> Event? {
        calls[host]?.heardAt = MonotonicTime.millisecondsExcludingSuspend()
        switch try? calls[host].map({
            try HostMessage(canonical: try $0.stream.receive(atMost: HostMessage.bytesMaximum + 16))
        }) {
        case .more?:
            calls[host]?.isConnected = true
            return nil
        case .bytes(let bytes)?: return .bytes(bytes)
        case .done?: return .done
        case .refused(let what, let fix)?: return .failed(CommandError(what, fix: fix))
        default: return .failed(.silence)
        }
    }

    private func timeoutEvent(of host: String) -> Event? {
        guard let call = calls[host] else { return nil }
        let quiet = MonotonicTime.millisecondsExcludingSuspend() - call.heardAt
        let isSilent =
            quiet > 2_000 && !isHostConsideredAlive(host)
            || quiet > ConcurrentHostQueryClient.timeoutMilliseconds && !call.isConnected
        return isSilent ? .failed(.silence) : nil
    }

    private func isHostConsideredAlive(_ host: String) -> Bool {
        if MonotonicTime.millisecondsExcludingSuspend() > living.at + 500 {
            let all = (try? DomainHosts.connectIfRunning(paths)?.allHosts()) ?? []
            living = (
                all.isEmpty ? nil : Set(all.filter(\.isAlive).map(\.hostStatus.host)),
                MonotonicTime.millisecondsExcludingSuspend()
            )
        }
        return living.hosts?.contains(host) ?? true
    }

    private func closeQueryAndKillChild(ofHost host: String) {
        guard let call = calls.removeValue(forKey: host) else { return }
        close(call.stream.descriptor)
        if let process = call.process { ChildProcess.killAndReap(process) }
    }

    /// The body of the child process: sends the query to `host`, and forwards the responses to the parent.
    private func runQueryInChildProcess(
        _ query: HostToHostQuery, host: String, parentStream parent: FramedStream
    ) -> Never {
        do {
            let connection = try socket.dial(
                host, milliseconds: ConcurrentHostQueryClient.timeoutMilliseconds, retries: true)
            let link = try AuthenticatedHostConnection(connection, to: host, paths)
            link.disablePeerHeartbeatCheck()
            try link.send(.query(query.encoded))
            try parent.send(HostMessage.more.encoded())
            while true {
                let message = try link.receiveResponse(within: 0)
                try parent.send(message.encoded())
                if message == .done { break }
            }
        } catch {
            let failure = CommandError(error)
            try? parent.send(HostMessage.refused(what: failure.what, fix: failure.fix).encoded())
        }
        _exit(0)
    }
}
