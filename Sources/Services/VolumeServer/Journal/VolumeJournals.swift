// The volume server's state for synchronous copies: the `SyncCoordinator`, its connections, and the replies that wait for it. All
// of this state is guarded by the lock under which changes are applied.

import Glibc
import Primitives
import SystemIO
import VolumeServerLogic

/// The top directory of a volume with `sync`, as the server last saw it.
final class SyncedVolumeRoot {
    let name: String
    /// Nil if the volume doesn't exist yet.
    private(set) var status: FUSEFileStatus?
    private let parent: Int32

    init(_ name: String, in parent: Int32) {
        (self.name, self.parent) = (name, parent)
        refresh()
    }

    /// Reads the directory's status again, and returns whether it was replaced or its entries have changed.
    @discardableResult
    func refresh() -> Bool {
        let former: FUSEFileStatus? = status
        status = try? FUSEFileStatus(of: parent, entry: FUSEName(name.utf8CString))
        return (former?.inode, former?.born, former?.modified) != (
            status?.inode, status?.born, status?.modified
        )
    }
}

/// A complete reply, which may not be sent until its barrier is passed.
package struct WaitingReply: Sendable {
    let barrier: SyncBarrier
    package let request: UInt64
    let thread: UInt32
    let message: [UInt8]
    let since: Int
}

/// The side of the server that applies programs' requests. The simulator has its own, in place of FUSE.
package protocol JournaledRequestHandler: AnyObject, Sendable {
    /// Runs `body` while no change is being applied.
    func withJournals<Value: Sendable>(_ body: (VolumeJournals) -> Value) -> Value
    func send(_ replies: [WaitingReply])
    /// Answers with an error, which only a killed program may get.
    func fail(_ replies: [WaitingReply])
}

package final class VolumeJournals {
    /// Unsynced changes are sent once there are this many bytes of them, or with the next tick.
    private static let batchBytes: Int = 256 << 10
    private static let recentMilliseconds: Int = 60_000

    package var coordinator: SyncCoordinator = SyncCoordinator()
    private(set) var roots: [FUSEName: SyncedVolumeRoot] = [:]
    /// The connection of each session that has one.
    var sockets: [UInt64: Int32] = [:]
    private(set) var waiting: [WaitingReply] = []
    /// The inodes that were synced in the current minute, and in the minute before.
    private var synced: (current: Set<UInt64>, former: Set<UInt64>, since: Int) = ([], [], 0)
    private var isBacklogged: Bool = false
    /// Appends the records that no sync has to wait for. Called with each tick, and before a snapshot takes its position.
    var appendDeferredRecords: () -> Void = {}
    private let directory: Int32

    private var now: Int { MonotonicTime.millisecondsExcludingSuspend() }

    package init(directory: Int32) { self.directory = directory }

    /// Follows the coordinator's volumes, and closes the connections of the sessions that have ended.
    func reconcile() {
        appendDeferredRecords()
        roots = Dictionary(
            uniqueKeysWithValues: coordinator.trackedVolumes.map { name in
                let key = FUSEName(name.utf8CString)
                return (key, roots[key] ?? SyncedVolumeRoot(name, in: directory))
            })
        for (session, socket) in sockets where !coordinator.hasSession(session) {
            shutdown(socket, Int32(SHUT_RDWR))
            sockets[session] = nil
        }
        if now - synced.since >= VolumeJournals.recentMilliseconds { synced = ([], synced.current, now) }
    }

    /// Ends the volume's sessions if mesh has replaced or filled the volume below the mount.
    func checkForChangeFromBelow(_ name: FUSEName) {
        if let root = roots[name], root.refresh() { coordinator.invalidate(root.name) }
    }

    func isLink(_ volume: String) -> Bool {
        let name = FUSEName(volume.utf8CString)
        checkForChangeFromBelow(name)
        return roots[name]?.status?.type == S_IFLNK
    }

    package func append(in volume: String, _ records: () -> [JournalRecord]?) {
        coordinator.append(in: volume, records)
        flush(atLeast: VolumeJournals.batchBytes)
    }

    package func flush(atLeast bytes: Int = 1) {
        var isSent: Bool = true
        coordinator.flush(atLeast: bytes) { [sockets] session, packet in
            let hasRoom: Bool = sockets[session].map { Socket.send(packet, to: $0) } ?? false
            isSent = isSent && hasRoom
            return hasRoom
        }
        isBacklogged = !isSent || isBacklogged && bytes > 1
    }

    /// A connection without room has bytes to acknowledge, so each acknowledgement causes another attempt.
    func flushAfterAcknowledgement() {
        flush(atLeast: isBacklogged || !waiting.isEmpty ? 1 : VolumeJournals.batchBytes)
    }

    // MARK: Syncs

    func noteSync(ofInode inode: UInt64) { synced.current.insert(inode) }

    func wasRecentlySynced(_ inode: UInt64) -> Bool {
        synced.current.contains(inode) || synced.former.contains(inode)
    }

    /// Sends the journals at once, so that the copies sync while the local disk does.
    package func barrierForSync(of volume: String) -> SyncBarrier {
        flush()
        return coordinator.barrierForSync(of: volume)
    }

    func barrierForRoom(in volume: String) -> SyncBarrier? { coordinator.barrierForRoom(in: volume, at: now) }

    /// Stores the reply unless its barrier is passed. Returns whether the reply was stored.
    package func holdBack(
        _ message: UnsafeRawBufferPointer, behind barrier: SyncBarrier, request: UInt64, thread: UInt32
    ) -> Bool {
        guard !coordinator.isPassed(barrier, at: now) else { return false }
        waiting.append(
            WaitingReply(
                barrier: barrier, request: request, thread: thread, message: Array(message), since: now))
        return true
    }

    package func takePassedReplies() -> [WaitingReply] {
        let now: Int = now
        return takeReplies { coordinator.isPassed($0.barrier, at: now) }
    }

    func takeReplies(where isTaken: (WaitingReply) -> Bool) -> [WaitingReply] {
        var taken: [WaitingReply] = []
        waiting.removeAll { reply in
            guard isTaken(reply) else { return false }
            taken.append(reply)
            return true
        }
        return taken
    }
}
