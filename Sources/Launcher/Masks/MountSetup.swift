// Mount operations for a workload's mount namespaces. The workload's init process creates them in the outer user namespace (A).
// The program runs in a less privileged user namespace (B).
//
// Theory of operation
//
//   host ─ later mounts ─► outer namespace ─ copy ─► the workload's tree in A ─ copy ─► the workload's own, in B
//
//   The outer mount namespace belongs to init. That namespace receives the host's mounts and has a fresh /proc and /sys, but no
//   masks (mounts that hide paths). From there, init clones the mounts that the workload should see. The workload's tree has the
//   masks (`MaskedMountTree`). The tree's mounts are shared, so anything that init attaches later propagates to the copies in B. In B,
//   all earlier mounts are locked. Nothing propagates back to the host.

import CLinuxShims
import Glibc
import SystemIO

enum MountSetup {
    private static let readOnlyParts = ["sys", "sysrq-trigger", "irq", "bus", "fs"]
    /// The paths at which the workload normally gets fresh file systems in place of the host's mounts.
    static let replaced = ["/proc", "/sys"]

    /// Makes all mounts private, so that nothing propagates to or from other mount namespaces.
    static func makeMountsPrivate() throws(LaunchFailure) { try setPropagation(MountFlag.private) }

    /// Makes all mounts slaves: mounts still propagate in from the parent namespace, but not back.
    static func makeMountsSlaves() throws(LaunchFailure) { try setPropagation(MountFlag.slave) }

    /// Makes all mounts shared, so that later mounts propagate to future copies of this namespace.
    static func makeMountsShared() throws(LaunchFailure) { try setPropagation(MountFlag.shared) }

    /// Moves this process into a new copy of its mount namespace.
    static func unshareMountNamespace() throws(LaunchFailure) {
        try checked(mesh_unshare(Int32(MESH_NEW_MOUNTS)), "cannot create a mount namespace") {
            $0 == ENOSPC
                ? "raise the sysctl user.max_mnt_namespaces" : adviceIfDeniedByContainer(errorCode: $0)
        }
    }

    static func enterMountNamespace(_ namespace: Int32) throws(LaunchFailure) {
        try checked(mesh_enter_namespace(namespace, 0), "cannot enter a mount namespace")
    }

    private static func setPropagation(_ kind: UInt) throws(LaunchFailure) {
        try requireMountSucceeded(mount(nil, "/", nil, MountFlag.recursive | kind, nil), at: "/")
    }

    // MARK: /proc and /sys

    /// Mounts a fresh /proc, and makes read-only the parts through which root could modify the host.
    ///
    /// - Parameter whileWritable: runs before /proc/sys becomes read-only.
    static func mountProc(whileWritable: () -> Void = {}) throws(LaunchFailure) {
        let flags = MountFlag.noSetUserID | MountFlag.noDevices | MountFlag.noExecution
        try checked(mount("proc", "/proc", "proc", flags, nil), "cannot mount a fresh /proc") { _ in
            HostPlatform.current.adviceForProcMount
        }
        whileWritable()
        for part in MountSetup.readOnlyParts where MeshDirectorySetup.exists("/proc/" + part) {
            let path = "/proc/" + part
            try MountSetup.requireMountSucceeded(mount(path, path, nil, MountFlag.bind, nil), at: path)
            try MountSetup.makeReadOnly(path)
        }
    }

    /// Mounts a fresh /sys, which lists the workload's network devices instead of the host's. If the kernel refuses, the host's
    /// /sys stays, which reveals device names but gives no access to the devices.
    ///
    /// - Returns: whether the fresh /sys was mounted.
    static func mountSysfs() -> Bool {
        let groups = mesh_open_tree("/sys/fs/cgroup", 1)
        defer { if groups >= 0 { close(groups) } }
        let flags =
            MountFlag.noSetUserID | MountFlag.noDevices | MountFlag.noExecution | MountFlag.readOnly
        guard mount("sysfs", "/sys", "sysfs", flags, nil) == 0 else { return false }
        // Reattach the cgroup file system, because programs size themselves by their cgroup's limits.
        if groups >= 0 { _ = mesh_move_mount(groups, "/sys/fs/cgroup") }
        return true
    }

    // MARK: Individual mounts

    /// Returns whether the root of the detached mount `tree` is a directory.
    static func isDirectory(_ tree: Int32) -> Bool {
        var status = stat()
        return fstat(tree, &status) == 0 && status.st_mode & S_IFMT == S_IFDIR
    }

    /// Creates a detached tmpfs with which to mask `path`, and returns its descriptor.
    static func createDetachedTmpfs(mode: mode_t, for path: String) throws(LaunchFailure) -> Int32 {
        try checked(mesh_new_memory(String(mode & 0o7777, radix: 8)), "cannot create a tmpfs to mask \(path)")
        {
            $0 == ENOSYS ? "use Linux 5.9 or later" : adviceIfDeniedByContainer(errorCode: $0)
        }
    }

    /// Mounts a tmpfs at `path`. `bytes` is its size limit, or 0 for the default.
    static func mountTmpfs(
        at path: String, bytes: UInt64, isReadOnly: Bool = false
    ) throws(LaunchFailure) {
        let flags = MountFlag.noSetUserID | MountFlag.noDevices | (isReadOnly ? MountFlag.readOnly : 0)
        let options = "mode=1777" + (bytes > 0 ? ",size=\(bytes)" : "")
        try checked(mount("mesh", path, "tmpfs", flags, options), "cannot mount \(path)")
    }

    /// Attaches a detached tree on the file or directory that a descriptor refers to.
    static func attachDetachedMount(
        _ tree: Int32, onto place: Int32, pathForErrors path: String, isReadOnly: Bool
    )
        throws(LaunchFailure)
    {
        // Before Linux 5.12, a mount can be made read-only only after it is attached.
        let needsRemount: Bool = isReadOnly && mesh_make_read_only(tree, 1) < 0
        try requireMountSucceeded(mesh_attach_tree(tree, place), at: path)
        if needsRemount { try makeReadOnly("/proc/self/fd/\(tree)") }
    }

    /// Lazily unmounts the mount whose root is the descriptor `root`. Does nothing if `root` isn't the root of a mount.
    static func unmountLazily(_ root: Int32) { umount2("/proc/self/fd/\(root)", Int32(MNT_DETACH)) }

    /// Follows `path` through symlinks, creates an empty file at the target if it is missing, and returns the target for use as a
    /// mount point.
    static func resolveOrCreateFileMountPoint(for path: String) throws(LaunchFailure) -> String {
        var path = path
        for _ in 0..<16 {
            var target = [UInt8](repeating: 0, count: Int(PATH_MAX))
            let count = readlink(path, &target, target.count - 1)
            guard count > 0 else { break }
            let link = String(decoding: target[..<count], as: UTF8.self)
            path = link.hasPrefix("/") ? link : path[..<path.lastIndex(of: "/")!] + "/" + link
        }
        guard !MeshDirectorySetup.exists(path) else { return path }
        var parent = ""
        for part in path.split(separator: "/").dropLast() {
            parent += "/" + part
            mkdir(parent, 0o755)
        }
        let file = try checked(open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0o644), "cannot create \(path)") {
            _ in
            "create it on the host: touch \(path)"
        }
        close(file)
        return path
    }

    /// Creates a mount point and its parents under `top`. Symlinks aren't followed, because the workload can modify that directory.
    static func createMountPoint(_ path: Substring, below top: Int32, isDirectory: Bool, mode: mode_t = 0o755)
    {
        let parts: [String] = path.split(separator: "/").map(String.init)
        var directory: Int32 = dup(top)
        for (index, part) in parts.enumerated() where directory >= 0 {
            let isLast: Bool = index == parts.count - 1
            if isLast, !isDirectory {
                mknodat(directory, part, S_IFREG | 0o644, 0)
            } else {
                mkdirat(directory, part, isLast ? mode : 0o755)
            }
            let next: Int32 = isLast ? -1 : mesh_open_beneath(directory, part)
            close(directory)
            directory = next
        }
        if directory >= 0 { close(directory) }
    }

    /// Remounts `path` read-only. Its existing flags are repeated, because a user namespace may not clear them.
    private static func makeReadOnly(_ path: String) throws(LaunchFailure) {
        var status = statvfs()
        var flags = MountFlag.bind | MountFlag.remount | MountFlag.readOnly
        if statvfs(path, &status) == 0 {
            flags |= MountFlag.remountFlags(fromStatvfsFlags: UInt(status.f_flag))
        }
        try requireMountSucceeded(mount(nil, path, nil, flags, nil), at: path)
    }

    private static func requireMountSucceeded(_ result: Int32, at path: String) throws(LaunchFailure) {
        try checked(result, "cannot mount over \(path)", fix: adviceIfDeniedByContainer)
    }
}

/// The flags of mount(2) as plain integers, because glibc declares them as an enum whose values can't be combined.
enum MountFlag {
    static let readOnly: UInt = 1
    static let noSetUserID: UInt = 2
    static let noDevices: UInt = 4
    static let noExecution: UInt = 8
    static let remount: UInt = 32
    static let bind: UInt = 4096
    static let recursive: UInt = 16384
    static let `private`: UInt = 1 << 18
    static let slave: UInt = 1 << 19
    static let shared: UInt = 1 << 20

    /// Converts statvfs(3) flags to the mount flags that a remount must repeat. The first four flags use the same bits in both.
    static func remountFlags(fromStatvfsFlags status: UInt) -> UInt {
        let (noAccessTimes, noDirectoryAccessTimes, relativeTimes): (UInt, UInt, UInt) = (1024, 2048, 4096)
        return status
            & (readOnly | noSetUserID | noDevices | noExecution | noAccessTimes | noDirectoryAccessTimes)
            | (status & relativeTimes == 0 ? 0 : 1 << 21)
    }
}
