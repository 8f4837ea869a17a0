// Mounts a project's volumes through FUSE, in a mount namespace that only the server is in.

import CLinuxShims
import CVolumeServer
import Glibc
import HostSupport
import SystemIO
import Workloads

struct VolumeMount {
    let session: FUSESession
    /// The server's mount namespace and user namespace, in which a launch clones the mount.
    let namespaces: [Int32]

    private let directory: String
    private let mountID: UInt64

    /// Whether the project's path still leads to the mount. It doesn't if the directory has been removed or renamed on the host.
    var isInPlace: Bool { mesh_mount_of_entry(AT_FDCWD, directory) == mountID }

    init(_ paths: VolumeServerPaths) throws(CommandError) {
        let device: Int32 = open("/dev/fuse", O_RDWR | O_CLOEXEC)
        guard device >= 0 else {
            let code: Int32 = errno
            throw CommandError(
                "cannot open /dev/fuse: \(errorText(code))",
                fix: HostPlatform.current == .container
                    ? "give the container the device, for example with --device /dev/fuse"
                    : code == EACCES ? "run as root: chmod 666 /dev/fuse" : "run as root: modprobe fuse")
        }
        do throws(SystemError) {
            directory = paths.servedDirectory
            let root: Int32 = try succeeding(
                open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC), "open(\(directory))")
            try VolumeMount.mount(device, at: directory)
            mountID = mesh_mount_of_entry(AT_FDCWD, directory)
            namespaces = try ["mnt", "user"].map { name throws(SystemError) in
                try succeeding(
                    open("/proc/self/ns/\(name)", O_RDONLY | O_CLOEXEC), "open(/proc/self/ns/\(name))")
            }
            try succeeding(chdir("/proc/self/fd"), "chdir(/proc/self/fd)")
            try succeeding(mesh_keep_capabilities_across_id_changes(), "prctl(PR_SET_SECUREBITS)")
            session = try FUSESession(device: device, root: root)
        } catch {
            throw CommandError(
                "cannot mount the volumes of \(paths.project): \(error)",
                fix: error.code == EPROTONOSUPPORT ? "use Linux 5.13 or later" : "run mesh check for details")
        }
    }

    private static func mount(_ device: Int32, at directory: String) throws(SystemError) {
        try succeeding(mesh_unshare(Int32(MESH_NEW_MOUNTS)), "unshare")
        // The namespace follows the host's mounts, so that it doesn't keep an unmounted disk busy.
        try succeeding(Glibc.mount(nil, "/", nil, UInt(MS_REC | MS_SLAVE), nil), "mount(/)")
        // `allow_other` admits the processes of this user namespace and of its descendants, and no others.
        let options: String =
            "fd=\(device),rootmode=40000,user_id=\(geteuid()),group_id=\(getegid()),allow_other,default_permissions"
        try succeeding(
            Glibc.mount("mesh", directory, "fuse.mesh", UInt(MS_NODEV), options), "mount(\(directory))")
    }
}
