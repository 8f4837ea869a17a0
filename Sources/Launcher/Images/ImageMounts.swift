// The file tree of a program of an image, made by init in user namespace A.
//
// Theory of operation
//
//   init has a copy of the host's mounts, with a fresh /proc and /sys. In this order:
//   1. the image's files and the workload's changes are joined by an overlay, which stays aside for now;
//   2. what is to lie in it is held by detached copies: names, devices, volumes;
//   3. the overlay becomes the root, and the host's tree is gone;
//   4. all that is held is attached, by paths that lead nowhere but into the image's own tree. A directory of the host that
//      contains a masked path gets its masks (`MaskedTree`) before anything deeper is attached.
//   The workload's mount namespace belongs to B, a lesser user namespace: there, all of this is locked.

import CLinuxShims
import Glibc
import Primitives
import Workloads

struct ImageMounts {
    @Boxed private(set) var image: ImagePlan
    let mounts: WorkloadMounts

    private var plan: LaunchPlan { mounts.plan }

    private struct Held {
        let tree: Int32
        let target: String
        /// Set for a directory of the host that needs masks.
        var masked: MaskedTree?
    }

    private static let devices = ["null", "zero", "full", "random", "urandom", "tty"]

    func apply() throws(LaunchFailure) {
        umask(0o022)
        let root = try mountFiles()
        var held = try holdNames()
        var volumes = try holdKept(root)
        let devices = try ImageMounts.devices.map { (name) throws(LaunchFailure) in
            try hold("/dev/\(name)", at: name)
        }
        let processes = try hold("/proc", at: "/proc", isRecursive: true)
        let system = mounts.hasOwnDevices ? try hold("/sys", at: "/sys") : nil
        for socket in image.sockets {
            held.append(try holdOfHost(MaskPlan.resolved(socket), at: socket, access: .writable))
        }
        for volume in image.volumes {
            guard case .host(let path) = volume.source else { continue }
            // A link is followed only if no workload can have made it.
            let real: String = volume.isNested ? path : MaskPlan.resolved(path)
            try ImagePlan.refuse(hidden: real, plan.masks)
            volumes[volume.target] = try holdOfHost(
                real, at: volume.target,
                access: volume.isReadOnly ? .readOnly : volume.followsHost ? .following : .writable)
        }
        try checked(fchdir(root), "cannot enter the image's file system")
        close(root)
        try checked(mesh_change_root(), "cannot pivot_root into the image", fix: containerAdvice)
        for tree in [processes, system].compactMap({ $0 }) { try attach(tree) }
        ImageMounts.mountControlGroups()
        try mountDevices(devices)
        for tree in held { try attach(tree) }
        // Images leave this link to the engine. One that has its own file keeps it.
        symlink("/proc/mounts", "/etc/mtab")
        // Deeper volumes are mounted later.
        for volume in image.volumes {
            if let tree = volumes[volume.target] { try attach(tree) } else { try mountMemory(volume) }
        }
        for link in image.devices.edits.links { try makeLink(link) }
        try makeDirectory(image.program.directory)
        if image.isReadOnly { try makeReadOnly() }
    }

    /// The host's name and its shared memory are the workload's own. So is what /proc says of its control group.
    static func takeNames(of image: ImagePlan) throws(LaunchFailure) {
        try checked(
            mesh_unshare(Int32(MESH_NEW_HOST_NAME | MESH_NEW_IPC)),
            "cannot create the UTS and IPC namespaces")
        _ = mesh_unshare(Int32(MESH_NEW_CONTROL_GROUPS))
        try checked(
            sethostname(image.hostName, image.hostName.utf8.count),
            "cannot set the hostname to \(image.hostName)")
    }

    // MARK: Before the root changes

    /// - Returns: the overlay's root.
    private func mountFiles() throws(LaunchFailure) -> Int32 {
        let location = plan.instanceDirectory + "/" + InstanceDirectory.rootName
        // By short names, in which nothing has to be escaped.
        try checked(chdir(plan.paths.imagesDirectory), "cannot enter \(plan.paths.imagesDirectory)")
        let changes = image.changes.inImages
        // Changes that end with the launch needn't reach the disk.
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

    /// - Parameters:
    ///   - followsLinks: false refuses a link that a workload has made since the path was checked.
    ///   - followsHost: later mounts of the host appear in the copy.
    private func hold(
        _ source: String, at target: String, isReadOnly: Bool = false, isRecursive: Bool = false,
        followsLinks: Bool = true, followsHost: Bool = false
    ) throws(LaunchFailure) -> Held {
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
        return Held(tree: tree, target: target)
    }

    /// - Parameter source: a real path.
    private func holdOfHost(_ source: String, at target: String, access: MaskedTree.Access)
        throws(LaunchFailure) -> Held
    {
        let isProtected: Bool = plan.masks.binds.contains { $0.target == source && $0.isReadOnly }
        var held = try hold(
            source, at: target, isReadOnly: access == .readOnly || isProtected, isRecursive: true,
            followsLinks: false, followsHost: access == .following && !isProtected)
        if plan.masks.concerns(source) { held.masked = try mounts.prepareTree(of: source, access: access) }
        return held
    }

    private func holdNames() throws(LaunchFailure) -> [Held] {
        var held: [Held] = []
        for (name, target) in [
            ("resolv.conf", "/etc/resolv.conf"), ("hosts", "/etc/hosts"),
            (InstanceDirectory.hostNameName, "/etc/hostname"),
        ] { held.append(try hold("\(plan.instanceDirectory)/\(name)", at: target)) }
        return held
    }

    /// Holds the volumes that lie in mesh's own directories, keyed by their mount points.
    private func holdKept(_ root: Int32) throws(LaunchFailure) -> [String: Held] {
        var held: [String: Held] = [:]
        for volume in image.volumes {
            guard case .kept(let directory) = volume.source else { continue }
            if volume.isScratch { try VolumeFilling.makeEmpty(directory) }
            // A bind is never filled from the image, and a link might lead a nested one's files anywhere.
            if !volume.isNested { try VolumeFilling.fill(directory, from: root, at: volume.target) }
            let volumeHeld = try hold(
                directory, at: volume.target, isReadOnly: volume.isReadOnly, followsLinks: !volume.isNested)
            // Devices are forbidden, as in an image. A volume that root has restored, or filled by hand, may hold some.
            try checked(mesh_forbid_devices(volumeHeld.tree), "cannot set nodev on \(directory)")
            held[volume.target] = volumeHeld
        }
        return held
    }

    // MARK: Inside

    private func attach(_ held: Held) throws(LaunchFailure) {
        let isDirectory = MountSetup.isDirectory(held.tree)
        var target = held.target
        if isDirectory { try makeDirectory(target) } else { target = try MountSetup.place(for: target) }
        try checked(mesh_move_mount(held.tree, target), "cannot mount over \(target) in the image") {
            code in
            code == ENOTDIR
                ? "a volume cannot put \(isDirectory ? "a directory over a file" : "a file over a directory")"
                : ""
        }
        if let masked = held.masked { try masked.start(at: held.tree) } else { close(held.tree) }
    }

    /// Replaces an earlier link, which may lead to a former driver. Where a device or a library is mounted, that stays.
    private func makeLink(_ link: DeviceEdits.Mount) throws(LaunchFailure) {
        let directory = "/" + link.target.split(separator: "/").dropLast().joined(separator: "/")
        // A volume's files are the host's own.
        guard !image.volumes.contains(where: { MaskPlan.holds($0.target, link.target) }) else { return }
        try makeDirectory(directory)
        unlink(link.target)
        try checked(symlink(link.source, link.target), "cannot create the link \(link.target) in the image")
    }

    private func makeDirectory(_ path: String) throws(LaunchFailure) {
        var parent = ""
        for part in path.split(separator: "/") {
            parent += "/" + part
            guard mkdir(parent, 0o755) < 0, errno != EEXIST, !Directories.exists(parent) else { continue }
            throw LaunchFailure(
                "cannot create the directory \(parent) in the image: \(errorText(errno))", fix: "")
        }
        var status = stat()
        guard stat(path, &status) == 0, status.st_mode & S_IFMT == S_IFDIR else {
            throw LaunchFailure("\(path) is not a directory in the image", fix: "use another path")
        }
    }

    /// Programs size themselves by the limits of their control group.
    private static func mountControlGroups() {
        let flags = MountFlag.noSetUserID | MountFlag.noDevices | MountFlag.noExecution | MountFlag.readOnly
        _ = mount("cgroup2", "/sys/fs/cgroup", "cgroup2", flags, nil)
    }

    private func mountDevices(_ devices: [Held]) throws(LaunchFailure) {
        func mounted(_ result: Int32, _ what: String) throws(LaunchFailure) {
            try checked(result, "cannot mount \(what) in the image")
        }
        try makeDirectory("/dev")
        let flags = MountFlag.noSetUserID
        try mounted(mount("mesh", "/dev", "tmpfs", flags, "mode=755,size=16m"), "/dev")
        for device in devices {
            let path = "/dev/" + device.target
            let file = try checked(open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0o666), "cannot create \(path)")
            close(file)
            try checked(mesh_move_mount(device.tree, path), "cannot mount the host device at \(path)")
            close(device.tree)
        }
        for directory in ["pts", "shm", "mqueue"] { mkdir("/dev/" + directory, 0o755) }
        let still = flags | MountFlag.noExecution
        // Group 5 is that of terminals in every distribution; a namespace of one id hasn't got it.
        let terminals = "newinstance,ptmxmode=0666,mode=0620"
        if mount("devpts", "/dev/pts", "devpts", still, terminals + ",gid=5") < 0 {
            try mounted(mount("devpts", "/dev/pts", "devpts", still, terminals), "/dev/pts")
        }
        try mounted(
            mount("shm", "/dev/shm", "tmpfs", still | MountFlag.noDevices, "mode=1777"), "/dev/shm")
        _ = mount("mqueue", "/dev/mqueue", "mqueue", still | MountFlag.noDevices, nil)
        for (link, target) in [
            ("ptmx", "pts/ptmx"), ("fd", "/proc/self/fd"), ("stdin", "/proc/self/fd/0"),
            ("stdout", "/proc/self/fd/1"), ("stderr", "/proc/self/fd/2"),
        ] { symlink(target, "/dev/" + link) }
    }

    private func mountMemory(_ volume: MountedVolume) throws(LaunchFailure) {
        guard case .memory(let size) = volume.source else { return }
        try makeDirectory(volume.target)
        try MountSetup.mountMemory(at: volume.target, bytes: size, isReadOnly: volume.isReadOnly)
    }

    private func makeReadOnly() throws(LaunchFailure) {
        let root = try checked(
            open("/", Int32(MESH_PLACE_ONLY) | O_DIRECTORY | O_CLOEXEC),
            "cannot open the image's root directory")
        defer { close(root) }
        try checked(mesh_make_read_only(root, 0), "cannot make the image's file system read-only")
    }
}
