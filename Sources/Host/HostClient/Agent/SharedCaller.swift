// The agent's one workload `mesh/host-call`, through which all its jobs call other hosts.
//
// Theory of operation
//
//   Jobs are child processes. For each link a job asks the agent for a copy of the workload's channel, and the agent launches the
//   workload if it has none that may call that host. The workload lives until the last copy of its channel is closed. So the agent
//   replaces it by closing its own copy, which breaks no transfer. It does so when the workload has ended, a call has failed, the
//   host's trust has changed, or no job has asked for a while. The agent never waits for a launch: dials queue up in the channel.

import CLinuxShims
import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package final class SharedCaller {
    /// Longer than the time between two copies of a volume.
    private static let idleMilliseconds: Int = 180_000

    private let paths: MeshPaths
    /// Has input when `serveRequest` is due. A request is a host's name with a socket for the reply; one without reports a failure.
    package let requests: Int32
    private let jobsEnd: Int32
    private var launch: ForwardLaunch?
    private var hosts: Set<String> = []
    private var trust: TrustFiles?
    private var usedAt: Int = 0

    package init(_ paths: MeshPaths) {
        self.paths = paths
        (requests, jobsEnd) = Socket.pair(.packets, isBlocking: false) ?? (-1, -1)
    }

    package func serveRequest() {
        var name = [UInt8](repeating: 0, count: 128)
        var reply: Int32 = -1
        var count: Int = 0
        var sender: pid_t = 0
        let size: Int = mesh_receive(requests, &name, name.count, &reply, 1, &count, &sender)
        guard size > 0 else { return }
        let host = String(decoding: name[..<size], as: UTF8.self)
        guard count == 1 else {
            hosts.remove(host)
            return
        }
        defer { close(reply) }
        releaseIfStale()
        if !hosts.contains(host) {
            let wanted: Set<String> = hosts.union([host])
            release()
            trust = try? TrustFiles(paths)
            launch = try? HostSocket.launchCaller(of: wanted.sorted(), paths)
            if launch != nil { hosts = wanted }
        }
        usedAt = MonotonicTime.awakeMilliseconds()
        // The second descriptor spares the launcher a SIGPIPE once the agent has closed its own.
        if let launch { mesh_send(reply, [1] as [UInt8], 1, [launch.channel, launch.errorOutput], 2) }
    }

    package func releaseIfStale() {
        guard let launch else { return }
        _ = launch.drainStandardError()
        let current: TrustFiles? = try? TrustFiles(paths)
        let hasEnded: Bool = Poll.events(of: Poll.Source(launch.channel, events: 0)) != 0
        let isIdle: Bool = MonotonicTime.awakeMilliseconds() - usedAt > SharedCaller.idleMilliseconds
        if hasEnded || isIdle || current?.bundle != trust?.bundle || current?.issuer != trust?.issuer {
            release()
        }
    }

    /// The agent reaps the launcher with its other children.
    private func release() {
        if let launch {
            close(launch.channel)
            close(launch.errorOutput)
        }
        launch = nil
        hosts = []
    }

    /// In a new child of the agent: its links use the shared workload from now on.
    package func enterJob() {
        release()
        close(requests)
        Loan.agent = jobsEnd
    }

    /// A job's hold on the workload, for as long as one link lasts.
    final class Loan {
        /// -1 outside of the agent's jobs, which have one thread each.
        nonisolated(unsafe) fileprivate static var agent: Int32 = -1

        private let host: String
        private var descriptors: [Int32] = [-1, -1]

        /// Nil outside of the agent's jobs, and where the agent is busy or can't launch.
        init?(for host: String) {
            self.host = host
            guard Loan.agent >= 0, let (own, theirs) = Socket.pair(isBlocking: true) else { return nil }
            defer { close(own) }
            mesh_send(Loan.agent, host, host.utf8.count, [theirs], 1)
            close(theirs)
            var byte: UInt8 = 0
            var count: Int = 0
            var sender: pid_t = 0
            guard Poll.wait(for: .input(own), milliseconds: 5_000) == .ready,
                mesh_receive(own, &byte, 1, &descriptors, 2, &count, &sender) == 1, count == 2
            else { return nil }
        }

        deinit { for descriptor in descriptors where descriptor >= 0 { close(descriptor) } }

        /// Nil where the workload has ended, or its launch has failed.
        func dial() throws -> Int32? {
            do { return try HostSocket.dial(host, over: descriptors[0]) } catch {
                if Poll.events(of: Poll.Source(descriptors[0], events: 0)) != 0 { return nil }
                throw error
            }
        }

        /// The next call to this host gets a new workload.
        func reportFailure() { mesh_send(Loan.agent, host, host.utf8.count, nil, 0) }
    }
}
