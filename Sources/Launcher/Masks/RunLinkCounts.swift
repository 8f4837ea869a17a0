// Keeps a view's hard links out of the locks that count a file's links, as procmail's `lockfile` and Python's flufl.lock do.
//
// Such a program creates a file, gives it the lock's name as a second one, and expects a link count of exactly two. A view
// therefore waits a moment before it links a new file of the host, and shows a file with two names as a mount instead.

import Primitives

struct RunLinkCounts {
    enum Advice { case link, mount, wait }

    /// The host's inode numbers that have several names directly in /run.
    private var shared: Set<UInt64> = []
    /// When each waiting name may be shown.
    private var waiting: [SystemText: MonotonicTime] = [:]
    private var formerlyWaiting: [SystemText: MonotonicTime] = [:]
    /// The names that are mounts for this reason.
    var mounted: Set<SystemText> = []

    /// A rename by another workload also gives a file two names, but for less time than this.
    private static let delay: MonotonicTime.Duration = .milliseconds(5)

    var dueAt: MonotonicTime? { waiting.values.min() }

    /// Starts an update. Only the names that it asks about again keep waiting.
    mutating func begin() { (formerlyWaiting, waiting) = (waiting, [:]) }

    mutating func adopt(_ inodes: some Sequence<UInt64>) {
        var seen: Set<UInt64> = []
        shared = Set(inodes.filter { !seen.insert($0).inserted })
    }

    func hasSeveralNames(_ inode: UInt64) -> Bool { shared.contains(inode) }

    /// - Parameter file: a regular file of the host that the view doesn't show in the right way yet.
    mutating func advice(for name: SystemText, _ file: RunFile, at now: MonotonicTime) -> Advice {
        let isShared: Bool = hasSeveralNames(file.inode)
        // A file with one name here and a further link is in some view already.
        guard isShared || file.linkCount == 1 else { return .link }
        let due: MonotonicTime = formerlyWaiting[name] ?? now + RunLinkCounts.delay
        guard now < due else { return isShared ? .mount : .link }
        waiting[name] = due
        return .wait
    }
}
