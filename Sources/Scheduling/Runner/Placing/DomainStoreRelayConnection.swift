// The runner's connection to `DomainStoreRelayProgram`, through which it writes to the domain's store.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

final class DomainStoreRelayConnection {
    private let paths: MeshPaths
    private let poller: EventPoller
    private let log: (String) -> Void
    /// The connection's token in the poller, or nil while no relay is connected.
    private(set) var token: UInt64?
    /// Whether updates are waiting for space in the socket's buffer.
    private(set) var isBacklogged = false
    private var storeClock: FutureStoreWriteDetector
    private var nodeNotice = HostZoneSender()

    init(paths: MeshPaths, poller: EventPoller, log: @escaping (String) -> Void) {
        self.paths = paths
        self.poller = poller
        self.log = log
        storeClock = FutureStoreWriteDetector(paths)
    }

    func setPollerToken(_ token: UInt64) { self.token = token }

    func detach() { token = nil }

    /// Sends the runner's pending writes to the relay process, which stores them in the state that all hosts share.
    func sendPendingStoreUpdates(from placing: PlacementContext, at now: MonotonicTime) {
        guard let token, case .client(let client)? = poller.sources[token] else { return }
        if placing.hasSyncedDomainState(at: now) { nodeNotice.sendZone(placing.zone, paths) }
        // While the socket to the relay is full, updates stay queued in the runner, where a newer update replaces an older one.
        isBacklogged = placing.store?.hasUpdates == true && !client.isWritable
        guard !isBacklogged else { return }
        let updates = placing.dequeueWritesEncryptingOrders()
        if updates.contains(where: { !DomainStoreState.isTransientMessageKey($0.key) }) {
            storeClock.noteWrite(at: WallTime.current())
        }
        // If the relay process has stalled, disconnect to make it exit. The next relay process resynchronizes with the runner.
        if !client.send(
            updates.map { .tell(key: $0.key, value: $0.value) }, waiting: Limits.relayWaitMilliseconds)
        {
            shutdown(client.socket, Int32(SHUT_RDWR))
        }
    }

    /// Schedules the deletion of this host's replica of the state that all hosts share, if this host wrote to the replica while
    /// its clock was ahead. See `FutureStoreWriteDetector`. Returns true if the replica must now be restarted.
    func scheduleStoreWipeIfClockWasAhead(_ placing: PlacementContext, at now: MonotonicTime) -> Bool {
        guard !storeClock.startsEmpty, storeClock.isLastWriteInFuture(at: WallTime.current()),
            let heard = placing.store?.otherHostHeardAt, now - heard < Limits.heartbeatInterval
        else { return false }
        log(
            "the clock was ahead when this host wrote to the hosts' shared state; resynchronizing"
        )
        storeClock.startsEmpty = true
        return true
    }

    func prepareStoreDataBeforeStart() throws(RunnerFailure) {
        if storeClock.startsEmpty {
            let directory: String = paths.stateDataDirectory(WorkloadName.domainStore)
            for name in FileBytes.entryNames(inDirectory: directory) {
                do { _ = try removeTree("\(directory)/\(name)") } catch {
                    throw RunnerFailure("\(error)", fix: "remove \(directory)")
                }
            }
            storeClock.reset()
        }
        storeClock.noteWrite(at: WallTime.current())
    }
}
