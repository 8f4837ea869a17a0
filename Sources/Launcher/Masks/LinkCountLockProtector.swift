// Prevents the hard links of a /run view from breaking locks based on link counts, such as procmail's `lockfile` and Python's
// flufl.lock.
//
// Those programs create a file, hard-link it to the lock's name, and expect a link count of exactly two. So a view waits briefly
// before linking a new host file, and bind-mounts a file that has two names instead of linking it.

import Primitives

struct LinkCountLockProtector {
    enum HardLinkOrMountChoice { case link, mount, wait }

    /// The inode numbers of host files that have several names (hard links) directly in /run.
    private var shared: Set<UInt64> = []
    /// For each new file that is being held back, the time at which the file may appear in the workload's /run. Keyed by file name.
    private var waiting: [OSString: MonotonicTime] = [:]
    private var formerlyWaiting: [OSString: MonotonicTime] = [:]
    /// The names of the files that are bind-mounted into the workload's /run. A hard link would change their link count.
    var mounted: Set<OSString> = []

    /// How long to wait before hard-linking a new file. A rename by another workload briefly gives a file two names, and the
    /// delay outlasts that moment.
    private static let delay: MonotonicTime.Duration = .milliseconds(5)

    var dueAt: MonotonicTime? { waiting.values.min() }

    /// Starts an update of the workload's /run. A file that is being held back keeps its deadline only if `chooseHardLinkOrMount`
    /// is called for that file again during this update.
    mutating func beginViewUpdate() { (formerlyWaiting, waiting) = (waiting, [:]) }

    mutating func findHardLinkedInodes(among inodes: some Sequence<UInt64>) {
        var seen: Set<UInt64> = []
        shared = Set(inodes.filter { !seen.insert($0).inserted })
    }

    func hasSeveralNamesInRun(_ inode: UInt64) -> Bool { shared.contains(inode) }

    /// Returns whether to hard-link or bind-mount `file` into the view (the workload's /run), or to wait.
    ///
    /// - Parameter file: a regular file in the host's /run that the view doesn't show correctly yet.
    mutating func chooseHardLinkOrMount(
        for name: OSString, _ file: RunDirectoryEntryStatus, at now: MonotonicTime
    )
        -> HardLinkOrMountChoice
    {
        let isShared: Bool = hasSeveralNamesInRun(file.inode)
        // If a file has one name directly in the host's /run but a link count above one, some workload's /run presumably has a
        // hard link to the file already. So there is no need to wait.
        guard isShared || file.linkCount == 1 else { return .link }
        let due: MonotonicTime = formerlyWaiting[name] ?? now + LinkCountLockProtector.delay
        guard now < due else { return isShared ? .mount : .link }
        waiting[name] = due
        return .wait
    }
}
