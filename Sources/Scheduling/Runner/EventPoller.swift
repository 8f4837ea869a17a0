// The runner's epoll instance, and the event source behind each of its tokens.

import CLinuxShims
import Glibc
import Identity
import Primitives
import Workloads

final class EventPoller {
    enum Source {
        case listener
        case signals
        /// A watched file has changed. `RunnerIdleTracker` watches files to tell whether the runner has work to do.
        case files
        case client(RunnerClientConnection)
        case launch(Slot, process: pid_t, pidfd: Int32)
        /// The FIFO on which a launcher reports that its program has exited.
        case exitNotice(process: pid_t)
        /// A launcher whose program has exited, but which is still delivering the last bytes that the program sent. The launcher
        /// no longer counts as an instance of its workload.
        case drainingLaunch(process: pid_t, pidfd: Int32)
        /// A check's result or output.
        case check(RunningHealthChecks.CheckKey)
        /// The connection used to stop a single program within a workload, and to learn of the program's exit.
        case ending(PendingProgramStop)
        /// An instance's sidecar has replied to a request to reload its config.
        case reload(Slot)
        /// The exit of `mesh image pull`.
        case fetch(WorkloadName, pidfd: Int32)
        /// The process that checks a workload's volumes has exited.
        case examination(WorkloadName, pidfd: Int32)
        /// The exit of `mesh image update`.
        case update(PlacementContext, pidfd: Int32)
        /// A process that delivers an alert has exited.
        case delivery(pidfd: Int32)
    }

    private let log: (String) -> Void
    private(set) var sources: [UInt64: Source] = [:]
    private var lastToken: UInt64 = 0
    private let epoll = mesh_epoll_create()

    init(log: @escaping (String) -> Void) {
        self.log = log
    }

    @discardableResult
    func watch(_ descriptor: Int32, as source: Source) -> UInt64 {
        lastToken += 1
        sources[lastToken] = source
        if mesh_epoll_add(epoll, descriptor, lastToken) < 0 {
            log("cannot watch a file descriptor: errno \(errno); the runner may miss events")
        }
        return lastToken
    }

    /// Removes a descriptor from the epoll instance. Closing the descriptor isn't enough if another process has it open too.
    func unwatch(_ descriptor: Int32, _ token: UInt64) {
        _ = mesh_epoll_remove(epoll, descriptor)
        sources[token] = nil
    }

    /// Drops a token without removing its descriptor from the epoll instance. Closing the descriptor does that, unless another
    /// process has it open too.
    func removeToken(_ token: UInt64) { sources[token] = nil }

    func replaceSource(of token: UInt64, with source: Source) { sources[token] = source }

    /// Blocks until descriptors are ready, and returns the number of tokens written to `tokens`.
    func wait(for tokens: inout [UInt64], milliseconds: Int32) -> Int {
        let capacity = Int32(tokens.count)
        return Int(max(0, mesh_epoll_wait(epoll, &tokens, capacity, milliseconds)))
    }
}
