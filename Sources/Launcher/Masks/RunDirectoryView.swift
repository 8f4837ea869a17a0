// A workload's private /run, which mirrors every entry of the host's /run except the hidden ones.
//
// Theory of operation
//
//   The kernel detaches a mount when the host deletes the file beneath it, so a mask over Docker's socket would vanish when the
//   engine restarts. A view shows an empty placeholder for a hidden entry, and a new entry is briefly missing instead of exposed.
//
//   Host directories are bind-mounted. For root, a writable view is stored on the file system of /run
//   (`RunViewBackingDirectory`), and other entries are normally hard links. So a program can replace a stale socket, and the host
//   sees the PID files and sockets that the program creates. Other users can't write to /run, so their view is a tmpfs, in which
//   files are bind-mounted too.
//
//   Linux can't hide a name in a shared directory, so a view can't make every operation atomic. `RunDirectoryOpenInterceptor`
//   makes opens atomic, and `PrivateRunDirectoryWarnings` reports the remaining conflicts.
//
//   `synchronize` runs in a mount namespace where the host's files are visible, and `attachPendingMounts` in the workload's.

import CLinuxShims
import Glibc
import Primitives
import SystemIO

final class RunDirectoryView {
    /// The real path of the host's directory.
    let path: String
    /// A descriptor of the directory that holds the view's entries. The init process modifies the entries through this descriptor.
    private(set) var directory: Int32 = -1
    /// A descriptor of the workload's private /run, as mounted in the workload's file system tree.
    var mounted: Int32 = -1

    var notices = PrivateRunDirectoryWarnings()
    var linkCounts = LinkCountLockProtector()

    private let name: String
    let access: MaskedMountTree.MountAccess
    let gate: RunDirectoryOpenInterceptor
    var isGated: Bool = false
    /// A tmpfs that always covers the host's /run. If `store` is nil, this tmpfs is the workload's private /run. Otherwise the
    /// private /run is mounted on top, and the tmpfs keeps the host's entries hidden while that mount is replaced.
    var base: Int32 = -1
    /// The backing directory if the view uses hard links; nil if the view is a tmpfs.
    var store: RunViewBackingDirectory?
    var isAttached: Bool = false
    var entries: [OSString: RunDirectoryEntryInodes] = [:]
    /// The mount IDs of the visible entries that are mount points on the host, if `access` is `.following`. They are tracked
    /// because a cloned mount outlives the host's unmount.
    var hostMounts: [OSString: UInt64] = [:]
    /// Maps inode numbers to names, for files that the workload has just created and that another process's file has then replaced.
    var displaced: [UInt64: OSString] = [:]
    /// When to repair the view after a process on the host has started deleting it. The delay lets the deletion finish.
    private var repairAt: MonotonicTime?
    /// When to recheck an SQLite journal file that hasn't been synchronized yet (see `SQLiteCompanionFile`). Nil if no journal is
    /// waiting.
    var journalsDueAt: MonotonicTime?
    /// Until this time, an entry that is missing from the workload's /run is restored there, instead of being deleted from the
    /// host's /run.
    var distrustedUntil = MonotonicTime(nanoseconds: 0)
    /// The detached mount of a new private /run that is made of hard links. `attachPendingMounts` attaches this mount first, and
    /// then the mounts in `pending`.
    var pendingView: Int32?
    var pending: [(name: OSString, tree: Int32)] = []

    private static let repairDelay: MonotonicTime.Duration = .milliseconds(200)
    private static let distrustDuration: MonotonicTime.Duration = .seconds(60)
    /// The maximum number of mounts that wait to be attached, each of which uses a descriptor. The first synchronization with the
    /// host's /run is exempt, because the program starts right after it.
    static let pendingMaximum: Int = 256
    static let displacedMaximum: Int = 1_024

    /// The state used during one update: the host's directory and the hidden paths.
    struct SyncPassContext {
        let host: Int32
        let hidden: Set<String>
        /// The view's mtime after its entries were read.
        let viewModified: FileTime
    }

    /// Creates a view of the host directory `path`. `name` must be unique among all views on the host.
    init(_ path: String, name: String, access: MaskedMountTree.MountAccess, gate: RunDirectoryOpenInterceptor)
    {
        self.path = path
        self.name = name
        self.access = access
        self.gate = gate
    }

    /// The path of the directory that stores the workload's private /run. Nil if files that the workload creates there don't
    /// appear in the host's /run.
    var backingPath: String? { store?.entriesPath }

    /// The time at which `synchronize` must run again even if nothing changes, or nil.
    var dueAt: MonotonicTime? { repairAt ?? linkCounts.dueAt ?? journalsDueAt }

    var hasPendingMounts: Bool { !isAttached || pendingView != nil || !pending.isEmpty }

    /// The inode numbers of the entries in the workload's private /run, as of the last synchronization.
    var inodes: [UInt64] { entries.values.compactMap(\.view) }

    // MARK: Synchronizing in the host's mount namespace

    /// Synchronizes the view with the host's directory, and queues the mounts for `attachPendingMounts`. `hidden` holds the real paths to hide.
    func synchronize(hiding hidden: Set<String>) throws(LaunchFailure) {
        let now = MonotonicTime.current()
        if let repairAt, now < repairAt { return }
        // Clear the deadlines first. Otherwise a failure below would leave an expired deadline, and the init process would busy-loop.
        let isRepairing: Bool = repairAt.take() != nil
        linkCounts.beginViewUpdate()
        journalsDueAt = nil
        let host: Int32 = try checked(open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC), "cannot read \(path)")
        defer { close(host) }
        reopenBackingDirectory()
        if directory < 0, store != nil, !isRepairing { return scheduleViewRepair(at: now) }
        if directory < 0 { try createBackingDirectory(mode: RunDirectoryEntryStatus(host)?.mode ?? 0o755) }
        if isRepairing { store?.recreateSentinelFiles() }
        let hosts: [OSString: UInt64] = try RunDirectoryOperations.inodesByName(host, called: path)
        let views: [OSString: UInt64] = try RunDirectoryOperations.inodesByName(directory, called: path)
            .mapValues(inodeNumberDistinctFromHost)
        if let store, !isRepairing,
            !store.hasSentinelFiles || isHostDirectoryMissing(hosts, views, host: host)
        {
            return scheduleViewRepair(at: now)
        }
        let update = SyncPassContext(
            host: host, hidden: hidden, viewModified: RunDirectoryEntryStatus(directory)?.modified ?? 0)
        gate.readOpenAndWriteEvents()
        linkCounts.findHardLinkedInodes(among: hosts.values)
        if store != nil { warnIfForeignFilesRenamed(hostInodes: hosts, viewInodes: views) }
        for (name, mount) in hostMounts where mesh_mount_of_entry(host, name.cString) != mount {
            entries[name]?.host = nil
            hostMounts[name] = nil
        }
        for name in Set(hosts.keys).union(views.keys).union(entries.keys) {
            let current = RunDirectoryEntryInodes(host: hosts[name], view: views[name])
            if !handleMultiplyLinkedFile(name, current, update, at: now) {
                synchronizeEntry(name, current, update)
            }
        }
    }

    /// Decides whether to allow the workload's open(2). If the file is new in the workload's private /run, also hard-links the
    /// file into the host's /run.
    ///
    /// - Returns: false if another process's file has taken the name.
    func authorizeOpenAndExportFile(_ descriptor: Int32, named name: OSString, hiding hidden: Set<String>)
        -> Bool
    {
        if SQLiteCompanionFile(name)?.isJournal == false,
            SQLiteCompanionFile(name)?.databaseFileExists(inDirectory: directory) == true
        {
            notices.warnOnce(.writeAheadLog, about: name, in: path)
        }
        guard isGated, let inode = RunDirectoryEntryStatus(descriptor)?.inode, entries[name]?.view != inode
        else {
            return true
        }
        if RunDirectoryEntryStatus(name.cString, in: directory)?.inode == inode,
            case let host = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC), host >= 0
        {
            defer { close(host) }
            let update = SyncPassContext(
                host: host, hidden: hidden, viewModified: RunDirectoryEntryStatus(directory)?.modified ?? 0)
            // Try twice, in case the host's entry changes during the first attempt.
            for _ in 0..<2 where RunDirectoryEntryStatus(name.cString, in: directory)?.inode == inode {
                synchronizeEntry(
                    name,
                    RunDirectoryEntryInodes(
                        host: RunDirectoryEntryStatus(name.cString, in: host)?.inode, view: inode),
                    update)
            }
        }
        // A matching inode number isn't enough, because the file system may reuse a deleted file's number. So also check that the
        // file has no links left.
        guard let lost = displaced[inode], RunDirectoryEntryStatus(descriptor)?.linkCount == 0 else {
            return true
        }
        notices.warnOnce(.refusedOpen, about: lost, in: path)
        return false
    }

    /// Warns if the workload has renamed or hard-linked a file that belongs to another process.
    private func warnIfForeignFilesRenamed(
        hostInodes hosts: [OSString: UInt64], viewInodes views: [OSString: UInt64]
    ) {
        let foreign = Set(inodes.filter { gate.writes[$0] == nil })
        for (name, inode) in views
        where foreign.contains(inode) && hosts[name] != inode && entries[name]?.view != inode {
            notices.warnOnce(.rename, about: name, in: path)
        }
    }

    /// Reopens the directory that stores the workload's private /run, in the current mount namespace. Hard links to the host's
    /// files need this, because a hard link can't cross mounts.
    private func reopenBackingDirectory() {
        guard let backingPath else { return }
        if directory >= 0 { close(directory) }
        directory = open(backingPath, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
    }

    private func scheduleViewRepair(at now: MonotonicTime) {
        (repairAt, distrustedUntil) = (
            now + RunDirectoryView.repairDelay, now + RunDirectoryView.distrustDuration
        )
    }

    /// Returns whether a directory of the host's /run has vanished from the workload's private /run. If so, a host process
    /// presumably deleted it there, because most such directories are mount points, which the workload can't delete.
    private func isHostDirectoryMissing(
        _ hosts: [OSString: UInt64], _ views: [OSString: UInt64], host: Int32
    )
        -> Bool
    {
        entries.contains { name, last in
            last.view != nil && views[name] == nil && hosts[name] != nil
                && RunDirectoryEntryStatus(name.cString, in: host)?.isDirectory == true
        }
    }

    /// Creates the view's backing directory, initially or to replace one that was deleted.
    private func createBackingDirectory(mode: mode_t) throws(LaunchFailure) {
        // Don't reset `distrustedUntil`, because a process that is slowly deleting the old directory may go on to delete entries
        // in the new one.
        (entries, hostMounts) = ([:], [:])
        // Release the old backing directory before creating the new one, so that the old directory's lock is freed.
        store = nil
        if access != .readOnly { store = RunViewBackingDirectory(name, mode: mode) }
        if base < 0 {
            let isWritable: Bool = Glibc.access(path, W_OK) == 0 || access == .readOnly
            base = try MountSetup.createDetachedTmpfs(mode: isWritable ? mode : 0o555, for: path)
            guard store != nil else {
                directory = base
                return
            }
        }
        reopenBackingDirectory()
        try checked(directory, "cannot create a directory in \(RunViewBackingDirectory.path)")
        isGated = gate.startInterceptingOpens(in: directory)
        pendingView = try checked(
            mesh_open_entry_tree(directory, "."), "cannot bind-mount the view of \(path)")
    }

    /// Returns `inode`, with the top bit set if the view is a tmpfs, so that it never equals an inode number of the host.
    func inodeNumberDistinctFromHost(_ inode: UInt64) -> UInt64 {
        store != nil ? inode : inode | 1 << 63
    }
}
