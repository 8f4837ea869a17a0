// Keeps a running workload's hidden paths, name resolution files and view of /run up to date as the host's files change. The name
// resolution files of a workload that runs from an image aren't updated.
//
// Theory of operation
//
//   Three main kinds of event trigger an update of all host directories that the workload sees: a change to the workload's
//   mounts, including a mount that the kernel has detached; a change in /etc or /run; and a change in a parent directory of a
//   hidden path. Each watch fires once, and is rearmed after a pause. For parent directories, the pause grows while nothing
//   relevant changes, so that a busy /tmp doesn't keep waking the init process of every workload.

import CLinuxShims
import Glibc
import Primitives
import SystemIO

final class HostChangeMonitor {
    private struct ThrottledDirectoryWatch {
        var notice: DirectoryChangeNotifier
        var pause: MonotonicTime.Duration
        var quietUntil = MonotonicTime(nanoseconds: 0)
        var isDue: Bool = true
    }

    /// Descriptors that report POLLPRI after a change of the workload's mounts.
    let mountTables: [Int32]
    let gate: RunDirectoryOpenInterceptor

    private let trees: [MaskedMountTree]
    /// The mount namespace in which the host's files are visible, including those that are hidden from the workload.
    private let outer: Int32
    private var masks: PathMaskPlan
    private var names: ResolverFileWriter?
    private var prompt = ThrottledDirectoryWatch(
        notice: DirectoryChangeNotifier(signal: SIGIO), pause: .milliseconds(1))
    private var lazy = ThrottledDirectoryWatch(
        notice: DirectoryChangeNotifier(signal: SIGURG), pause: HostChangeMonitor.lazyPause.shortest)
    private var lastFailure: LaunchFailure?

    private static let lazyPause: (shortest: MonotonicTime.Duration, longest: MonotonicTime.Duration) = (
        .seconds(1), .seconds(16)
    )

    /// Opens /proc/self/mountinfo in the mount namespace of each of `trees`. Afterwards the calling process is in the mount
    /// namespace `outer`.
    init(_ trees: [MaskedMountTree], outer: Int32, gate: RunDirectoryOpenInterceptor, _ plan: LaunchPlan)
        throws(LaunchFailure)
    {
        var tables: [Int32] = []
        for tree in trees {
            try MountSetup.enterMountNamespace(tree.namespace)
            tables.append(open("/proc/self/mountinfo", O_RDONLY | O_CLOEXEC))
        }
        try MountSetup.enterMountNamespace(outer)
        mountTables = tables
        self.gate = gate
        self.trees = trees
        self.outer = outer
        masks = plan.masks
        names = plan.image == nil ? ResolverFileWriter(plan) : nil
    }

    /// The time at which `updateMountsAndAnswerOpens` should next be called, or nil if no update is scheduled.
    var dueAt: MonotonicTime? {
        let watches: [MonotonicTime] = [prompt, lazy].filter(\.isDue).map(\.quietUntil)
        return (watches + trees.flatMap(\.views).compactMap(\.dueAt)).min()
    }

    /// Schedules an update if `signal` is a directory change notification. Returns false for any other signal.
    func handleSignal(_ signal: mesh_signal) -> Bool {
        if prompt.notice.isDirectoryNotification(signal) {
            prompt.isDue = true
        } else if lazy.notice.isDirectoryNotification(signal) {
            let (shortest, longest) = HostChangeMonitor.lazyPause
            if !lazy.isDue {
                lazy.pause =
                    MonotonicTime.current() < lazy.quietUntil ? min(lazy.pause * 4, longest) : shortest
            }
            (lazy.isDue, prompt.isDue) = (true, true)
        } else {
            return false
        }
        return true
    }

    func requestMountTreeUpdate() { prompt.isDue = true }

    /// Whether a program may have acquired a lock in /run while another process also held it.
    var hasLockConflict: Bool { trees.flatMap(\.views).contains(where: \.notices.hasLockConflict) }

    func updateMountsAndAnswerOpens() {
        updateMountTreesIfDue()
        gate.allowOrDenyPendingOpens { file, name in
            trees.flatMap(\.views).allSatisfy {
                $0.authorizeOpenAndExportFile(file, named: name, hiding: masks.places)
            }
        }
    }

    private func updateMountTreesIfDue() {
        let now = MonotonicTime.current()
        guard let dueAt, dueAt <= now else { return }
        if prompt.isDue, prompt.quietUntil <= now { rearmRunAndResolverWatches() }
        if lazy.isDue, lazy.quietUntil <= now {
            lazy.notice.stopWatchingAll()
            for path in masks.watchedDirectories {
                lazy.notice.watchDirectory(at: path, for: [.created, .deleted])
            }
            // If the kernel doesn't support directory notifications, poll every second.
            (lazy.isDue, lazy.quietUntil) = (!lazy.notice.isSupported, now + lazy.pause)
        }
        if updateHiddenPathsAndResolverFiles() {
            // A hidden path has appeared or disappeared, so go back to the shortest pause between updates. More changes tend to
            // follow, as when a directory is deleted and recreated.
            (lazy.isDue, lazy.pause, lazy.quietUntil) = (true, HostChangeMonitor.lazyPause.shortest, now)
        }
        // An update scans all of /run, so pause for at least as long as this update took. The pause leaves half of the time for
        // answering the program's intercepted open(2) calls.
        let end = MonotonicTime.current()
        prompt.quietUntil = end + max(prompt.pause, end - now)
    }

    /// Propagates to the host the last changes that the program made in /run. Called after the program has exited.
    func propagateRunChangesToHost() {
        for view in trees.flatMap(\.views) where view.backingPath != nil {
            try? view.synchronize(hiding: masks.places)
        }
    }

    private func rearmRunAndResolverWatches() {
        prompt.isDue = false
        prompt.notice.stopWatchingAll()
        let views: [RunDirectoryView] = trees.flatMap(\.views)
        for path in Set(views.map(\.path) + views.compactMap(\.backingPath)) {
            prompt.notice.watchDirectory(at: path, for: [.created, .deleted])
        }
        for path in names?.directories ?? [] {
            prompt.notice.watchDirectory(at: path, for: [.created, .deleted, .modified])
        }
    }

    /// Updates all masks and name resolution files, and returns whether a masked path has appeared or disappeared.
    private func updateHiddenPathsAndResolverFiles() -> Bool {
        let former: [String] = masks.directories + masks.files
        masks = masks.withMasksRecomputed()
        for tree in trees {
            var failure: LaunchFailure?
            do { try tree.prepareMounts(masks) } catch { failure = error }
            if tree.hasPendingMounts {
                do throws(LaunchFailure) {
                    try MountSetup.enterMountNamespace(tree.namespace)
                    try tree.attachPendingMounts()
                } catch { failure = failure ?? error }
                // Exit if this process can't return to the outer mount namespace. The next update would otherwise mistake the
                // workload's files for the host's.
                guard (try? MountSetup.enterMountNamespace(outer)) != nil else { _exit(ExitCode.ownFailure) }
            }
            guard let failure, failure != lastFailure else { continue }
            lastFailure = failure
            StandardStreams.printError(
                "cannot propagate a host file system change: \(failure); restart the workload")
        }
        let inodes = Set(trees.flatMap(\.views).flatMap(\.inodes))
        gate.writes = gate.writes.filter { inodes.contains($0.key) }
        names?.rewriteIfHostFilesChanged()
        return masks.directories + masks.files != former
    }
}
