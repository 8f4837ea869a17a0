// The host agent's shared `mesh/host-call` workload, through which the agent's jobs normally connect to other hosts.
//
// Theory of operation
//
// Jobs are child processes of the agent. For each connection, a job asks the agent for a copy of the workload's channel (the
// socket for dial requests). The agent starts the workload unless it already has one that may call the requested host. The agent
// never waits for that start, because dial requests queue in the channel.
//
// The workload runs until the last copy of its channel is closed. So the agent replaces the workload by closing its own copy,
// which interrupts no transfer. The agent does so when the workload has exited, a call has failed, the host's trust files have
// changed, or no job has used the workload for a while.

import CLinuxShims
import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package final class AgentOutboundDialer {
    /// How long the `mesh/host-call` workload keeps running while none of the agent's jobs connects through it. This is longer
    /// than the interval at which a volume is copied to another host.
    private static let idleMilliseconds: Int = 180_000

    private let paths: MeshPaths
    /// The socket on which the agent's jobs send requests. Call `serveRequest` when it is readable. A request consists of a
    /// host's name and a socket for the reply. A name without a socket reports that a call to that host has failed.
    package let requests: Int32
    private let jobsEnd: Int32
    private var launch: ChildLauncherProcess?
    private var hosts: Set<String> = []
    private var trust: StoredTrustState?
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
        releaseSharedWorkloadIfStale()
        if !hosts.contains(host) {
            let wanted: Set<String> = hosts.union([host])
            closeSharedWorkloadDescriptors()
            trust = try? StoredTrustState(paths)
            launch = try? HostAgentSocketProvider.launchDialingHelper(for: wanted.sorted(), paths)
            if launch != nil { hosts = wanted }
        }
        usedAt = MonotonicTime.millisecondsExcludingSuspend()
        // Also pass the job the read end of the launcher's stderr pipe. The launcher then gets no SIGPIPE after the agent has
        // closed its own copy of that descriptor.
        if let launch { mesh_send(reply, [1] as [UInt8], 1, [launch.channel, launch.errorOutput], 2) }
    }

    package func releaseSharedWorkloadIfStale() {
        guard let launch else { return }
        _ = launch.drainStandardError()
        let current: StoredTrustState? = try? StoredTrustState(paths)
        let hasEnded: Bool = Poll.pendingEvents(of: Poll.Source(launch.channel, events: 0)) != 0
        let isIdle: Bool =
            MonotonicTime.millisecondsExcludingSuspend() - usedAt > AgentOutboundDialer.idleMilliseconds
        if hasEnded || isIdle || current?.bundle != trust?.bundle || current?.issuer != trust?.issuer {
            closeSharedWorkloadDescriptors()
        }
    }

    /// Closes the agent's descriptors for the `mesh/host-call` workload. The agent reaps that workload's launcher later, along
    /// with its other child processes.
    private func closeSharedWorkloadDescriptors() {
        if let launch {
            close(launch.channel)
            close(launch.errorOutput)
        }
        launch = nil
        hosts = []
    }

    /// Makes this process connect to other hosts through the agent's `mesh/host-call` workload. Called in a job process that the
    /// agent has just forked.
    package func useSharedWorkloadAfterFork() {
        closeSharedWorkloadDescriptors()
        close(requests)
        SharedWorkloadHandle.agent = jobsEnd
    }

    /// A job's reference to the agent's `mesh/host-call` workload. The reference keeps that workload running for as long as one
    /// connection to another host lasts.
    final class SharedWorkloadHandle {
        /// The job's socket for requests to the agent; -1 outside the agent's jobs. Unsynchronized access is safe because each
        /// job has one thread.
        nonisolated(unsafe) fileprivate static var agent: Int32 = -1

        private let host: String
        private var descriptors: [Int32] = [-1, -1]

        /// Requests the shared workload's channel. Fails outside the agent's jobs, and if the agent is busy or can't start the
        /// workload.
        init?(for host: String) {
            self.host = host
            guard SharedWorkloadHandle.agent >= 0, let (own, theirs) = Socket.pair(isBlocking: true) else {
                return nil
            }
            defer { close(own) }
            mesh_send(SharedWorkloadHandle.agent, host, host.utf8.count, [theirs], 1)
            close(theirs)
            var byte: UInt8 = 0
            var count: Int = 0
            var sender: pid_t = 0
            guard Poll.wait(for: .input(own), milliseconds: 5_000) == .ready,
                mesh_receive(own, &byte, 1, &descriptors, 2, &count, &sender) == 1, count == 2
            else { return nil }
        }

        deinit { for descriptor in descriptors where descriptor >= 0 { close(descriptor) } }

        /// Connects to the host. Returns nil if the shared workload has exited or failed to start.
        func dial() throws -> Int32? {
            do { return try HostAgentSocketProvider.dial(host, over: descriptors[0]) } catch {
                if Poll.pendingEvents(of: Poll.Source(descriptors[0], events: 0)) != 0 { return nil }
                throw error
            }
        }

        /// Tells the agent that a call to `host` has failed, so that the next call to that host uses a new `mesh/host-call` workload.
        func reportFailure() { mesh_send(SharedWorkloadHandle.agent, host, host.utf8.count, nil, 0) }
    }
}
