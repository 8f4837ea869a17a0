// Builds the file system of a program that runs from an image. Init does this in the outer user namespace (A).
//
// Theory of operation
//
//   Init starts with a copy of the host's mounts, with a fresh /proc and /sys. Then, in order:
//   1. An overlay of the image's files and the workload's changes is mounted at a temporary location.
//   2. Everything to be mounted in it (name resolution files, devices, volumes) is cloned as a detached mount.
//   3. The overlay becomes the root, and the host's tree is unmounted.
//   4. The detached mounts are attached, at paths that can now resolve only within the image. A host directory that contains a
//      masked (hidden) path gets its masks (`MaskedMountTree`) before anything deeper is attached.
//   The workload's mount namespace is owned by the less privileged user namespace B, in which all these mounts are locked.

import CLinuxShims
import Glibc
import Primitives
import Workloads

struct ImageMounts {
    @Boxed private(set) var image: ImageLaunchPlan
    let mounts: WorkloadMounts

    private var plan: LaunchPlan { mounts.plan }

    private struct DetachedMount {
        let tree: Int32
        let target: String
        /// The masks to apply, if the mount is a host directory that contains paths hidden from the workload.
        var masked: MaskedMountTree?
    }

    private static let devices = ["null", "zero", "full", "random", "urandom", "tty"]

    func buildRootFileSystem() throws(LaunchFailure) {
        umask(0o022)
        let root = try mountOverlay()
        var held = try cloneHostsAndResolverFiles()
        var volumes = try cloneManagedVolumes(root)
        let devices = try ImageMounts.devices.map { (name) throws(LaunchFailure) in
            try cloneMount("/dev/\(name)", at: name)
        }
        let processes = try cloneMount("/proc", at: "/proc", isRecursive: true)
        let system = mounts.hasOwnDevices ? try cloneMount("/sys", at: "/sys") : nil
        for socket in image.sockets {
            held.append(
                try cloneHostMount(PathMaskPlan.resolvingSymlinks(socket), at: socket, access: .writable))
        }
        for volume in image.volumes {
            guard case .host(let path) = volume.source else { continue }
            // Don't resolve symlinks if the volume lies inside a workload-writable directory, because a workload could have
            // created them.
            let real: String = volume.isNested ? path : PathMaskPlan.resolvingSymlinks(path)
            try ImageLaunchPlan.throwIfVolumePathIsMasked(real, by: plan.masks)
            volumes[volume.target] = try cloneHostMount(
                real, at: volume.target,
                access: volume.isReadOnly ? .readOnly : volume.followsHost ? .following : .writable)
        }
        try checked(fchdir(root), "cannot enter the image's file system")
        close(root)
        try checked(mesh_change_root(), "cannot pivot_root into the image", fix: adviceIfDeniedByContainer)
        for tree in [processes, system].compactMap({ $0 }) { try attachMount(tree) }
        ImageMounts.mountControlGroups()
        try mountDevices(devices)
        for tree in held { try attachMount(tree) }
        // Images expect the container engine to create /etc/mtab. An existing file is left unchanged.
        symlink("/proc/mounts", "/etc/mtab")
        // Volumes are sorted so that nested mount points come after their parents.
        for volume in image.volumes {
            if let tree = volumes[volume.target] { try attachMount(tree) } else { try mountTmpfs(volume) }
        }
        for link in image.devices.edits.links { try createDeviceSymlink(link) }
        try makeDirectory(image.program.directory)
        if image.isReadOnly { try makeRootReadOnly() }
    }

    /// Gives the workload its own UTS, IPC and (if possible) cgroup namespaces, and sets its hostname.
    static func isolateHostNameAndIPC(of image: ImageLaunchPlan) throws(LaunchFailure) {
        try checked(
            mesh_unshare(Int32(MESH_NEW_HOST_NAME | MESH_NEW_IPC)),
            "cannot create the UTS and IPC namespaces")
        _ = mesh_unshare(Int32(MESH_NEW_CONTROL_GROUPS))
        try checked(
            sethostname(image.hostName, image.hostName.utf8.count),
            "cannot set the hostname to \(image.hostName)")
    }

    // MARK: Before pivot_root

    /// Mounts the image's overlay file system, and returns a descriptor for its root.
    private func mountOverlay() throws(LaunchFailure) -> Int32 {
        let location = plan.instanceDirectory + "/" + InstanceDirectory.rootName
        // Use short relative paths, so that nothing in the mount options needs escaping.
        try checked(chdir(plan.paths.imagesDirectory), "cannot enter \(plan.paths.imagesDirectory)")
        let changes = image.changes.relativePath
        // If the workload's changes to the image are temporary, mount the overlay with `volatile`, which skips syncing them to disk.
        let options =
            "lowerdir=trees/\(image.stored.treeName),upperdir=\(changes)/upper,workdir=\(changes)/work,userxattr"
            + (image.changes.isKept ? "" : ",volatile")
        try checked(
            mount("mesh", location, "overlay", 0, options), "cannot mount the image's overlay file system"
        ) {
            code in
            code == EINVAL || code == ENODEV || code == EPERM
                ? "use Linux 5.12 or later, and a state directory (MESH_STATE_DIR) that is not on overlayfs"
                : ""
        }
        return try checked(
            open(location, Int32(MESH_PLACE_ONLY) | O_DIRECTORY | O_CLOEXEC), "cannot open \(location)")
    }

    /// Clones the mount at `source` as a detached mount, to be attached at `target` later.
    ///
    /// - Parameters:
    ///   - followsLinks: if false, a symlink that a workload has created since the path was checked causes an error.
    ///   - followsHost: whether later mounts on the host propagate into the clone.
    private func cloneMount(
        _ source: String, at target: String, isReadOnly: Bool = false, isRecursive: Bool = false,
        followsLinks: Bool = true, followsHost: Bool = false
    ) throws(LaunchFailure) -> DetachedMount {
        let depth: Int32 = isRecursive ? 1 : 0
        let tree: Int32 = try checked(
            followsLinks ? mesh_open_tree(source, depth) : mesh_open_tree_without_links(source, depth),
            "cannot bind-mount \(source)")
        if !followsHost {
            try checked(mesh_make_private(tree), "cannot make the mount of \(source) private") {
                $0 == ENOSYS ? "images need Linux 5.12 or later" : ""
            }
        }
        if isReadOnly { try checked(mesh_make_read_only(tree, 1), "cannot make \(source) read-only") }
        return DetachedMount(tree: tree, target: target)
    }

    /// Clones a host path as a detached mount, and prepares its masks if needed. `source` must contain no symlinks.
    private func cloneHostMount(_ source: String, at target: String, access: MaskedMountTree.MountAccess)
        throws(LaunchFailure) -> DetachedMount
    {
        let isProtected: Bool = plan.masks.binds.contains { $0.target == source && $0.isReadOnly }
        var held = try cloneMount(
            source, at: target, isReadOnly: access == .readOnly || isProtected, isRecursive: true,
            followsLinks: false, followsHost: access == .following && !isProtected)
        if plan.masks.containsProtectedPaths(source) {
            held.masked = try mounts.prepareMasksForHostDirectory(source, access: access)
        }
        return held
    }

    private func cloneHostsAndResolverFiles() throws(LaunchFailure) -> [DetachedMount] {
        var held: [DetachedMount] = []
        for (name, target) in [
            ("resolv.conf", "/etc/resolv.conf"), ("hosts", "/etc/hosts"),
            (InstanceDirectory.hostNameName, "/etc/hostname"),
        ] { held.append(try cloneMount("\(plan.instanceDirectory)/\(name)", at: target)) }
        return held
    }

    /// Returns detached mounts of the volumes that are stored in mesh's own directories, keyed by mount point.
    private func cloneManagedVolumes(_ root: Int32) throws(LaunchFailure) -> [String: DetachedMount] {
        var held: [String: DetachedMount] = [:]
        for volume in image.volumes {
            guard case .kept(let directory) = volume.source else { continue }
            if volume.isScratch { try VolumeSeeding.createWorldWritableDirectory(directory) }
            // Don't populate a volume that lies inside a workload-writable directory, because a symlink there could redirect the
            // image's files anywhere.
            if !volume.isNested {
                try VolumeSeeding.populateVolume(directory, fromImageRoot: root, at: volume.target)
            }
            let volumeHeld = try cloneMount(
                plan.volumeServer?.servedPath(of: volume) ?? directory, at: volume.target,
                isReadOnly: volume.isReadOnly, followsLinks: !volume.isNested)
            // Set nodev, as for images, because a volume that root has restored or populated manually may contain device nodes.
            try checked(mesh_forbid_devices(volumeHeld.tree), "cannot set nodev on \(directory)")
            held[volume.target] = volumeHeld
        }
        return held
    }

    // MARK: After pivot_root

    private func attachMount(_ held: DetachedMount) throws(LaunchFailure) {
        let isDirectory = MountSetup.isDirectory(held.tree)
        var target = held.target
        if isDirectory {
            try makeDirectory(target)
        } else {
            target = try MountSetup.resolveOrCreateFileMountPoint(for: target)
        }
        try checked(mesh_move_mount(held.tree, target), "cannot mount over \(target) in the image") {
            code in
            code == ENOTDIR
                ? "a volume cannot put \(isDirectory ? "a directory over a file" : "a file over a directory")"
                : ""
        }
        if let masked = held.masked {
            try masked.attachInitialMounts(at: held.tree)
        } else {
            close(held.tree)
        }
    }

    /// Creates a device's symlink, replacing an existing link, which may point to an old driver. Mounted devices and libraries
    /// aren't replaced.
    private func createDeviceSymlink(_ link: CDIContainerEdits.Mount) throws(LaunchFailure) {
        let directory = "/" + link.target.split(separator: "/").dropLast().joined(separator: "/")
        // Don't create links inside volumes, because their files belong to the host.
        guard
            !image.volumes.contains(where: {
                PathMaskPlan.isPathWithin(directory: $0.target, path: link.target)
            })
        else {
            return
        }
        try makeDirectory(directory)
        unlink(link.target)
        try checked(symlink(link.source, link.target), "cannot create the link \(link.target) in the image")
    }

    private func makeDirectory(_ path: String) throws(LaunchFailure) {
        var parent = ""
        for part in path.split(separator: "/") {
            parent += "/" + part
            guard mkdir(parent, 0o755) < 0, errno != EEXIST, !MeshDirectorySetup.exists(parent) else {
                continue
            }
            throw LaunchFailure(
                "cannot create the directory \(parent) in the image: \(errorText(errno))", fix: "")
        }
        var status = stat()
        guard stat(path, &status) == 0, status.st_mode & S_IFMT == S_IFDIR else {
            throw LaunchFailure("\(path) is not a directory in the image", fix: "use another path")
        }
    }

    /// Mounts the cgroup file system read-only, because programs size themselves by their cgroup's limits.
    private static func mountControlGroups() {
        let flags = MountFlag.noSetUserID | MountFlag.noDevices | MountFlag.noExecution | MountFlag.readOnly
        _ = mount("cgroup2", "/sys/fs/cgroup", "cgroup2", flags, nil)
    }

    private func mountDevices(_ devices: [DetachedMount]) throws(LaunchFailure) {
        func throwIfMountFailed(_ result: Int32, _ what: String) throws(LaunchFailure) {
            try checked(result, "cannot mount \(what) in the image")
        }
        try makeDirectory("/dev")
        let flags = MountFlag.noSetUserID
        try throwIfMountFailed(mount("mesh", "/dev", "tmpfs", flags, "mode=755,size=16m"), "/dev")
        for device in devices {
            let path = "/dev/" + device.target
            let file = try checked(open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0o666), "cannot create \(path)")
            close(file)
            try checked(mesh_move_mount(device.tree, path), "cannot mount the host device at \(path)")
            close(device.tree)
        }
        for directory in ["pts", "shm", "mqueue"] { mkdir("/dev/" + directory, 0o755) }
        let still = flags | MountFlag.noExecution
        // GID 5 is the tty group in most distributions. If the mount fails, retry without `gid=5`, because a user namespace that
        // maps a single ID has no GID 5.
        let terminals = "newinstance,ptmxmode=0666,mode=0620"
        if mount("devpts", "/dev/pts", "devpts", still, terminals + ",gid=5") < 0 {
            try throwIfMountFailed(mount("devpts", "/dev/pts", "devpts", still, terminals), "/dev/pts")
        }
        try throwIfMountFailed(
            mount("shm", "/dev/shm", "tmpfs", still | MountFlag.noDevices, "mode=1777"), "/dev/shm")
        _ = mount("mqueue", "/dev/mqueue", "mqueue", still | MountFlag.noDevices, nil)
        for (link, target) in [
            ("ptmx", "pts/ptmx"), ("fd", "/proc/self/fd"), ("stdin", "/proc/self/fd/0"),
            ("stdout", "/proc/self/fd/1"), ("stderr", "/proc/self/fd/2"),
        ] { symlink(target, "/dev/" + link) }
    }

    private func mountTmpfs(_ volume: MountedVolume) throws(LaunchFailure) {
        guard case .memory(let size) = volume.source else { return }
        try makeDirectory(volume.target)
        try MountSetup.mountTmpfs(at: volume.target, bytes: size, isReadOnly: volume.isReadOnly)
    }

    private func makeRootReadOnly() throws(LaunchFailure) {
        let root = try checked(
            open("/", Int32(MESH_PLACE_ONLY) | O_DIRECTORY | O_CLOEXEC),
            "cannot open the image's root directory")
        defer { close(root) }
        try checked(mesh_make_read_only(root, 0), "cannot make the image's file system read-only")
    }
}
