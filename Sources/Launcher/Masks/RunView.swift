// A workload's own /run, which has every entry of the host's except the hidden ones.
//
// Theory of operation
//
//   The kernel detaches a mount when the host removes the file below it, so a mask on docker's socket would end with the
//   engine's next restart. A view never shows such a name at all: a late entry is missing for a moment, instead of exposed.
//
//   Directories of the host are bind mounts. For root the view lies on the file system of /run (`RunViewStore`), and all other
//   entries are hard links. So a program can replace a stale socket, and the host gets the pid files and sockets that the program
//   makes. Other users can't write to /run, so their view is a tmpfs, and files are bind mounts too.
//
//   `prepare` runs in a mount namespace that shows the host, and `apply` in the workload's tree.

import CLinuxShims
import Glibc
import Primitives
import SystemIO

final class RunView {
    /// The real path of the host's directory.
    let path: String
    /// A writable descriptor of the view's entries.
    private(set) var directory: Int32 = -1
    /// The root of the view as it is mounted in the workload's tree.
    private(set) var mounted: Int32 = -1

    private let name: String
    private let access: MaskedTree.Access
    /// An empty tmpfs that stays over the host's directory, also while a linked view is replaced.
    private var base: Int32 = -1
    /// The lock on the directory of a linked view.
    private var lock: Int32 = -1
    private var isAttached: Bool = false
    private var entries: [SystemText: RunEntry] = [:]
    /// The entries that the host has got from the workload.
    private var exported: Set<SystemText> = []
    /// When the host loses each entry that the workload has removed.
    private var withdrawals: [SystemText: MonotonicTime] = [:]
    /// Set after the view was damaged from outside. For a while its missing entries are restored, and the host keeps its own.
    private var damage: (repairAt: MonotonicTime, until: MonotonicTime)?
    /// Detached mounts that `apply` attaches: a new linked view, and its entries.
    private var pendingView: Int32?
    private var pending: [(name: SystemText, tree: Int32)] = []
    private var hasMentionedPrivacy: Bool = false

    /// Someone who deletes the view's directory on the host removes its entries first. That must not remove the host's too, so
    /// a removal waits: briefly for an entry that the workload has made, and longer for one of the host's.
    private static let withdrawalDelay: (own: MonotonicTime.Duration, other: MonotonicTime.Duration) = (
        .milliseconds(200), .seconds(5)
    )

    private static let distrustDuration: MonotonicTime.Duration = .seconds(60)

    /// Each pending mount takes a descriptor. The first update has no such limit, since the program starts right after it.
    private static let pendingMaximum: Int = 256

    /// - Parameter name: unique among all views of the host.
    init(_ path: String, name: String, access: MaskedTree.Access) {
        self.path = path
        self.name = name
        self.access = access
    }

    private var isLinked: Bool { lock >= 0 }

    /// The directory in which the workload's own entries appear, if the host is to get them.
    var linkedPath: String? { isLinked ? "\(RunViewStore.path)/\(name)" : nil }

    /// When `prepare` has work without a further change.
    var dueAt: MonotonicTime? { withdrawals.values.min() }

    var hasPendingMounts: Bool { !isAttached || pendingView != nil || !pending.isEmpty }

    // MARK: In the host's view

    /// - Parameters:
    ///   - hidden: real paths.
    ///   - isLast: the workload has ended, so its removals can't wait.
    func prepare(hiding hidden: Set<String>, isLast: Bool) throws(LaunchFailure) {
        // A failure below must not leave a time that is due, which would keep init busy.
        let formerWithdrawals: [SystemText: MonotonicTime] = withdrawals
        withdrawals = [:]
        let host: Int32 = try checked(open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC), "cannot read \(path)")
        defer { close(host) }
        if let linkedPath {
            // A hard link can't cross mounts, so both directories are opened in the same namespace.
            if directory >= 0 { close(directory) }
            directory = open(linkedPath, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        }
        if directory < 0 { try makeDirectory(mode: RunView.status(of: host).st_mode) }
        let (hosts, views) = (try list(host), try list(directory).mapValues(viewNumber))
        let now = MonotonicTime.current()
        if isLinked, hasLostDirectory(hosts, views, host: host) {
            let isKnown: Bool = damage.map { now < $0.until } ?? false
            damage = (isKnown ? now : now + RunView.withdrawalDelay.own, now + RunView.distrustDuration)
        }
        for name in Set(hosts.keys).union(views.keys).union(entries.keys) {
            let current = RunEntry(host: hosts[name], view: views[name])
            let last: RunEntry = entries[name] ?? RunEntry()
            guard current != last else { continue }
            var action: RunEntry.Action = current.action(since: last)
            if action == .withdraw, let damage, now < damage.until {
                guard now >= damage.repairAt else {
                    withdrawals[name] = damage.repairAt
                    continue
                }
                action = .show
            }
            let isHidden: Bool = hidden.contains("\(path)/\(name)")
            // Attaching these mounts causes the next update, which goes on with the others.
            if action == .show, isAttached, pending.count >= RunView.pendingMaximum, !isHidden { continue }
            if action == .withdraw, isLinked, !isHidden, !isLast {
                let (own, other) = RunView.withdrawalDelay
                let due: MonotonicTime =
                    formerWithdrawals[name] ?? now + (exported.contains(name) ? own : other)
                if now < due {
                    withdrawals[name] = due
                    continue
                }
            }
            let result: RunEntry = perform(action, on: name, current, host: host, isHidden: isHidden)
            entries[name] = result == RunEntry() ? nil : result
        }
    }

    /// A workload can't remove the host's directories, which are mount points. So someone on the host is emptying the view.
    private func hasLostDirectory(_ hosts: [SystemText: UInt64], _ views: [SystemText: UInt64], host: Int32)
        -> Bool
    {
        entries.contains { name, last in
            last.view != nil && views[name] == nil && hosts[name] != nil
                && RunView.status(of: name.terminated, in: host).map(RunView.isDirectory) == true
        }
    }

    /// Makes the first directory, or one in place of a linked directory that was deleted.
    private func makeDirectory(mode: mode_t) throws(LaunchFailure) {
        (entries, damage) = ([:], nil)
        let linked: Int32? = access == .readOnly ? nil : RunViewStore.make(name, mode: mode)
        if base < 0 {
            let isWritable: Bool = Glibc.access(path, W_OK) == 0 || access == .readOnly
            base = try MountSetup.newMemory(mode: isWritable ? mode : 0o555, for: path)
            guard linked != nil else {
                directory = base
                return
            }
        }
        let new: Int32 = try checked(linked ?? -1, "cannot create a directory in \(RunViewStore.path)")
        if lock >= 0 { close(lock) }
        (lock, directory) = (new, fcntl(new, F_DUPFD_CLOEXEC, 0))
        pendingView = try checked(mesh_open_entry_tree(new, "."), "cannot bind-mount the view of \(path)")
    }

    /// The numbers of a tmpfs of its own must never equal the host's.
    private func viewNumber(_ inode: UInt64) -> UInt64 { isLinked ? inode : inode | 1 << 63 }

    /// - Returns: the entry's numbers afterwards.
    private func perform(
        _ action: RunEntry.Action, on name: SystemText, _ current: RunEntry, host: Int32, isHidden: Bool
    ) -> RunEntry {
        var result: RunEntry = current
        let word: [CChar] = name.terminated
        exported.remove(name)
        switch action {
        case .none: break
        case .show:
            show(name, from: host, isHidden: isHidden)
            result.view = RunView.status(of: word, in: directory).map { viewNumber(UInt64($0.st_ino)) }
        case .remove:
            // A hidden directory may be the workload's own by now, or hold the sockets that it was given.
            guard !isHidden, unlinkat(directory, word, 0) == 0 || unlinkat(directory, word, AT_REMOVEDIR) == 0
            else { break }
            result.view = nil
        case .export:
            guard isLinked, !isHidden else { break }
            if link(word, from: directory, to: host) {
                result.host = current.view
                exported.insert(name)
            } else if RunView.status(of: word, in: directory).map(RunView.isDirectory) == true {
                mentionPrivacy(of: name)
            }
        case .withdraw:
            guard isLinked, !isHidden, RunView.status(of: word, in: directory) == nil, errno == ENOENT else {
                break
            }
            if unlinkat(host, word, 0) == 0 { result.host = nil }
        }
        return result
    }

    private func show(_ name: SystemText, from host: Int32, isHidden: Bool) {
        let word: [CChar] = name.terminated
        let status: stat? = RunView.status(of: word, in: host)
        guard status != nil || errno != ENOENT else { return }
        // An entry that can't be examined, such as another user's FUSE mount, is a directory.
        let mode: mode_t = status?.st_mode ?? S_IFDIR | 0o700
        let kind: mode_t = mode & S_IFMT
        if kind == S_IFLNK { return copyLink(word, from: host) }
        if isLinked, !isHidden, kind != S_IFDIR, link(word, from: host, to: directory) { return }
        // The placeholder of a hidden entry stays, with any socket that is mounted there.
        if isHidden, let own = RunView.status(of: word, in: directory), own.st_mode & S_IFMT != S_IFLNK {
            return
        }
        unlinkat(directory, word, 0)
        if kind == S_IFDIR {
            // Removing the former mount point detaches its mounts. A directory with the workload's own files stays.
            guard isHidden || unlinkat(directory, word, AT_REMOVEDIR) == 0 || errno == ENOENT,
                mkdirat(directory, word, 0o700) == 0
            else { return }
            if isHidden { return setMode(mode, of: word) }
        } else {
            unlinkat(directory, word, AT_REMOVEDIR)
            guard mknodat(directory, word, S_IFREG, 0) == 0 else { return }
        }
        let tree: Int32 = isHidden ? mesh_open_tree("/dev/null", 0) : mesh_open_entry_tree(host, word)
        guard tree >= 0 else { return }
        if access != .following { _ = mesh_make_private(tree) }
        pending.append((name, tree))
    }

    private func setMode(_ mode: mode_t, of word: [CChar]) {
        let made: Int32 = openat(directory, word, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        guard made >= 0 else { return }
        fchmod(made, mode & 0o7777)
        close(made)
    }

    private func copyLink(_ word: [CChar], from host: Int32) {
        var target = [CChar](repeating: 0, count: Int(PATH_MAX) + 1)
        guard readlinkat(host, word, &target, Int(PATH_MAX)) > 0 else { return }
        if unlinkat(directory, word, 0) < 0 { unlinkat(directory, word, AT_REMOVEDIR) }
        symlinkat(target, directory, word)
    }

    /// Replaces an existing entry in one step.
    private func link(_ word: [CChar], from source: Int32, to target: Int32) -> Bool {
        if linkat(source, word, target, word, 0) == 0 { return true }
        let staging: String = "\(RunViewStore.path)/\(name)\(RunViewStore.stagingSuffix)"
        guard errno == EEXIST, linkat(source, word, AT_FDCWD, staging, 0) == 0 else { return false }
        defer { unlink(staging) }
        return renameat(AT_FDCWD, staging, target, word) == 0
    }

    private func mentionPrivacy(of name: SystemText) {
        guard !hasMentionedPrivacy else { return }
        hasMentionedPrivacy = true
        StandardStreams.printError(
            "only this workload sees its new directory \(path)/\(name); to share it with the host, add "
                + "\(name) to run-directories")
    }

    // MARK: In the workload's tree

    /// - Parameter place: opens the directory that the view covers.
    func apply(on place: () throws(LaunchFailure) -> Int32) throws(LaunchFailure) {
        let trees: [(name: SystemText, tree: Int32)] = pending
        pending = []
        defer { for (_, tree) in trees { close(tree) } }
        if !isAttached { try attachBase(on: try place()) }
        if let view = pendingView.take() {
            if mounted != base {
                MountSetup.detach(mounted)
                close(mounted)
            }
            mounted = view
            try MountSetup.attach(view, on: base, called: path, isReadOnly: false)
        }
        for (name, tree) in trees {
            let place: Int32 = mesh_open_beneath(mounted, name.terminated)
            guard place >= 0 else { continue }
            // An entry that the host has removed meanwhile can't be attached, and isn't missed.
            try? MountSetup.attach(tree, on: place, called: path, isReadOnly: access == .readOnly)
            close(place)
        }
    }

    private func attachBase(on place: Int32) throws(LaunchFailure) {
        defer { close(place) }
        try MountSetup.attach(base, on: place, called: path, isReadOnly: false)
        (mounted, isAttached) = (base, true)
        guard access == .readOnly else { return }
        // Init keeps writing through the mount below.
        mounted = try checked(mesh_open_entry_tree(base, "."), "cannot bind-mount \(path)")
        try MountSetup.attach(mounted, on: base, called: path, isReadOnly: true)
    }

    // MARK: Entries

    /// The inode numbers are those below any mounts, so no other file system is asked.
    private func list(_ directory: Int32) throws(LaunchFailure) -> [SystemText: UInt64] {
        // An empty list would mean that all entries were removed.
        guard let stream = fdopendir(openat(directory, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC)) else {
            throw LaunchFailure("cannot list \(path): \(errorText(errno))", fix: "")
        }
        defer { closedir(stream) }
        var found: [SystemText: UInt64] = [:]
        while let entry = readdir(stream) {
            let name: SystemText = withUnsafeBytes(of: &entry.pointee.d_name) {
                SystemText(Array($0.prefix { $0 != 0 }))
            }
            found[name] = UInt64(entry.pointee.d_ino)
        }
        for name in [".", ".."] { found[SystemText(name)] = nil }
        return found
    }

    private static func status(of descriptor: Int32) -> stat {
        var status = stat()
        fstat(descriptor, &status)
        return status
    }

    private static func status(of word: [CChar], in directory: Int32) -> stat? {
        var status = stat()
        return fstatat(directory, word, &status, AT_SYMLINK_NOFOLLOW) == 0 ? status : nil
    }

    private static func isDirectory(_ status: stat) -> Bool { status.st_mode & S_IFMT == S_IFDIR }
}
