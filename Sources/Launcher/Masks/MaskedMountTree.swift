// A host directory as a workload sees it, with masked paths hidden: the whole file system for a host program, or a bind mount
// such as `/:/host` in an image.
//
// Theory of operation
//
//   An update has two phases. `prepareMounts` runs in a mount namespace where the host's files are visible, and creates detached
//   mounts for whatever is missing. `attachPendingMounts` attaches them in the workload's mount namespace: first the views of
//   /run, then masks, then bind mounts. The initial setup and later updates (`HostChangeMonitor`) use the same code.
//
//   The workload can modify its tree, and init may be root. So paths in that tree are opened relative to descriptors, without
//   following symlinks.

import CLinuxShims
import Glibc
import Primitives
import SystemIO

final class MaskedMountTree {
    enum MountAccess {
        /// The tree is writable, and file systems that the host mounts later also appear in the tree.
        case following
        case writable
        case readOnly
    }

    /// The real path of the host's directory.
    let source: String
    let views: [RunDirectoryView]
    /// A descriptor for the workload's mount namespace. The next property, `root`, is a descriptor for this tree's top directory
    /// in that namespace.
    private(set) var namespace: Int32 = -1
    private var root: Int32 = -1

    private let access: MountAccess
    /// The tmpfs that covers each masked directory. The descriptor is held open so that its device number isn't reused.
    private var masks: [String: Int32] = [:]
    private var pendingMasks: [(path: String, tree: Int32)] = []
    private var pendingBinds: [(bind: PathMaskPlan.BindMount, tree: Int32)] = []

    /// Creates the workload's view of the host directory `source`, in which some paths are hidden. `name` must be unique among
    /// all such views on the host.
    init(
        _ source: String, access: MountAccess, _ plan: PathMaskPlan, name: String,
        gate: RunDirectoryOpenInterceptor
    ) {
        self.source = source
        self.access = access
        views = plan.runDirectories.filter { PathMaskPlan.isPathWithin(directory: source, path: $0) }
            .enumerated().map {
                RunDirectoryView($1, name: "\(name)-\($0)", access: access, gate: gate)
            }
    }

    var hasPendingMounts: Bool {
        !pendingMasks.isEmpty || !pendingBinds.isEmpty || views.contains(where: \.hasPendingMounts)
    }

    /// Attaches the initial mounts, and takes ownership of the descriptor `root`. This process must be in the workload's mount
    /// namespace.
    func attachInitialMounts(at root: Int32) throws(LaunchFailure) {
        self.root = root
        namespace = try ProgramPIDNamespace.openOwnNamespace(ofType: "mnt")
        try attachPendingMounts(isInitialSetup: true)
    }

    // MARK: Preparing mounts in the host's mount namespace

    func prepareMounts(_ plan: PathMaskPlan) throws(LaunchFailure) {
        for view in views { try view.synchronize(hiding: plan.places) }
        let isFirst: Bool = root < 0
        for path in plan.directories where needsOwnMaskMount(at: path, in: plan) {
            let mask: stat? = masks[path].flatMap(MaskedMountTree.fileStatus)
            guard isFirst || statInWorkloadTree(hostPath: path).map({ $0.st_dev != mask?.st_dev }) == true
            else {
                continue
            }
            let mode: mode_t = MaskedMountTree.fileStatus(ofHostPath: path)?.st_mode ?? 0o700
            pendingMasks.append((path, try MountSetup.createDetachedTmpfs(mode: mode, for: path)))
        }
        for path in plan.files where needsOwnMaskMount(at: path, in: plan) {
            guard
                isFirst || statInWorkloadTree(hostPath: path).map({ $0.st_mode & S_IFMT != S_IFCHR }) == true
            else {
                continue
            }
            pendingMasks.append(
                (
                    path,
                    try checked(
                        mesh_open_tree("/dev/null", 0), "cannot bind-mount /dev/null",
                        fix: adviceIfDeniedByContainer)
                ))
        }
        for bind in plan.binds
        where bind.target != source && PathMaskPlan.isPathWithin(directory: source, path: bind.target) {
            let isCovered: Bool = pendingMasks.contains {
                PathMaskPlan.isPathWithin(directory: $0.path, path: bind.target)
            }
            guard isFirst || isCovered || isBindMountMissingOrStale(bind, in: plan) else { continue }
            let tree: Int32 = mesh_open_tree(bind.source, 0)
            // A bind mount's source must exist during the initial setup. Later, skip a missing source, because it may be a socket
            // that disappears while its service restarts.
            guard isFirst || tree >= 0 else { continue }
            pendingBinds.append((bind, try checked(tree, "cannot bind-mount \(bind.source)")))
            if access != .following { _ = mesh_make_private(tree) }
        }
        for view in views {
            for path in plan.sessionDirectories
            where PathMaskPlan.isPathWithin(directory: view.path, path: path) && view.hasPendingMounts {
                MountSetup.createMountPoint(
                    path.dropFirst(view.path.count), below: view.directory, isDirectory: true, mode: 0o700)
            }
        }
    }

    private func needsOwnMaskMount(at path: String, in plan: PathMaskPlan) -> Bool {
        PathMaskPlan.isPathWithin(directory: source, path: path) && path != source
            && runDirectoryView(hiding: path, hiddenPaths: plan.places) == nil
            && !plan.binds.contains { $0.target == path }
    }

    private func runDirectoryView(hiding path: String, hiddenPaths places: Set<String>) -> RunDirectoryView? {
        views.first { view in
            PathMaskPlan.isPathWithin(directory: view.path, path: path)
                && places.contains("\(view.path)/\(path.dropFirst(view.path.count + 1).prefix { $0 != "/" })")
        }
    }

    private func isBindMountMissingOrStale(_ bind: PathMaskPlan.BindMount, in plan: PathMaskPlan) -> Bool {
        guard let wanted = MaskedMountTree.fileStatus(ofHostPath: bind.source) else { return false }
        let place: Int32 = openInWorkloadTree(hostPath: bind.target)
        // This class creates no mount points in the host's own directories. So if the mount point is missing, mount only if the
        // target lies under a mask (a mount that hides the host's files).
        guard place >= 0 else { return plan.isPathMasked(bind.target) }
        defer { close(place) }
        var mount = statvfs()
        guard let found = MaskedMountTree.fileStatus(ofDescriptor: place), fstatvfs(place, &mount) == 0 else {
            return false
        }
        return found.st_dev != wanted.st_dev || found.st_ino != wanted.st_ino
            || bind.isReadOnly && UInt(mount.f_flag) & MountFlag.readOnly == 0
    }

    // MARK: Attaching mounts in the workload's mount namespace

    /// Attaches all pending mounts, continuing after failures, and then throws the first error.
    func attachPendingMounts(isInitialSetup isFirst: Bool = false) throws(LaunchFailure) {
        let (newMasks, binds) = (pendingMasks, pendingBinds)
        (pendingMasks, pendingBinds) = ([], [])
        var failure: LaunchFailure?
        func runRecordingFirstError(_ step: () throws(LaunchFailure) -> Void) {
            do { try step() } catch { failure = failure ?? error }
        }
        for view in views {
            runRecordingFirstError { () throws(LaunchFailure) in
                try view.attachPendingMounts { () throws(LaunchFailure) in
                    try checked(
                        openPath(view.path, beneath: root, directoryPath: source), "cannot open \(view.path)")
                }
            }
        }
        for (path, tree) in newMasks {
            if let former = masks.updateValue(tree, forKey: path) { close(former) }
        }
        // Create the bind mounts' mount points first. A mask (a mount that hides the host's files) may be read-only, and then
        // can't be written once it is attached.
        for (bind, tree) in binds {
            createMountPoint(for: bind.target, isDirectory: MountSetup.isDirectory(tree))
        }
        for (path, tree) in newMasks {
            runRecordingFirstError { () throws(LaunchFailure) in
                try attachMount(tree, at: path, isReadOnly: false)
            }
        }
        for (bind, tree) in binds {
            defer { close(tree) }
            runRecordingFirstError { () throws(LaunchFailure) in
                try attachMount(
                    tree, at: bind.target, isReadOnly: bind.isReadOnly,
                    replacesExisting: !isFirst && !bind.isReadOnly
                )
            }
        }
        if let failure { throw failure }
    }

    private func createMountPoint(for path: String, isDirectory: Bool) {
        if let (masked, tree) = masks.first(where: {
            $0.key != path && PathMaskPlan.isPathWithin(directory: $0.key, path: path)
        }) {
            MountSetup.createMountPoint(path.dropFirst(masked.count), below: tree, isDirectory: isDirectory)
        } else if let view = views.first(where: { PathMaskPlan.isPathWithin(directory: $0.path, path: path) }
        ),
            statInWorkloadTree(hostPath: path) == nil
        {
            MountSetup.createMountPoint(
                path.dropFirst(view.path.count), below: view.directory, isDirectory: isDirectory)
        }
    }

    /// Attaches the detached mount `tree` at `path` in the workload's tree.
    ///
    /// - Parameter replaces: whether to detach the previous mount first, so that mounts don't accumulate as a service restarts.
    private func attachMount(
        _ tree: Int32, at path: String, isReadOnly: Bool, replacesExisting replaces: Bool = false
    )
        throws(LaunchFailure)
    {
        if replaces, case let former = openInWorkloadTree(hostPath: path), former >= 0 {
            MountSetup.unmountLazily(former)
            close(former)
        }
        let place: Int32 = openInWorkloadTree(hostPath: path)
        // Skip the mount if its target can't be opened, for example because the host has just deleted it. The workload normally
        // can't reach such a path either.
        if place < 0, [ENOENT, ENOTDIR, ELOOP, EACCES].contains(errno) { return }
        try checked(place, "cannot open \(path)")
        defer { close(place) }
        do throws(LaunchFailure) {
            try MountSetup.attachDetachedMount(
                tree, onto: place, pathForErrors: path, isReadOnly: isReadOnly || access == .readOnly)
        } catch {
            let isRemoved: Bool = [place, tree].contains {
                MaskedMountTree.fileStatus(ofDescriptor: $0)?.st_nlink == 0
            }
            if !isRemoved { throw error }
        }
    }

    // MARK: Opening paths

    /// Opens the location in the workload's tree that corresponds to the host path `path`.
    private func openInWorkloadTree(hostPath path: String) -> Int32 {
        guard let view = views.first(where: { PathMaskPlan.isPathWithin(directory: $0.path, path: path) })
        else {
            return openPath(path, beneath: root, directoryPath: source)
        }
        return openPath(path, beneath: view.mounted, directoryPath: view.path)
    }

    private func openPath(_ path: String, beneath directory: Int32, directoryPath top: String) -> Int32 {
        mesh_open_beneath(directory, "./" + path.dropFirst(top.count))
    }

    private func statInWorkloadTree(hostPath path: String) -> stat? {
        let place: Int32 = openInWorkloadTree(hostPath: path)
        guard place >= 0 else { return nil }
        defer { close(place) }
        return MaskedMountTree.fileStatus(ofDescriptor: place)
    }

    private static func fileStatus(ofDescriptor descriptor: Int32) -> stat? {
        var status = stat()
        return fstat(descriptor, &status) == 0 ? status : nil
    }

    private static func fileStatus(ofHostPath path: String) -> stat? {
        var status = stat()
        return stat(path, &status) == 0 ? status : nil
    }
}
