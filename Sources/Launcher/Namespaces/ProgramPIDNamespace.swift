// The PID namespace in which an image's program runs as PID 1.
//
// Theory of operation
//
//   1. Init clones a child into a new PID namespace, owned by the outer user namespace (A).
//   2. The child copies the image's mounts, and mounts its own /proc there.
//   3. The child enters the inner user namespace (B) and copies the mounts again, which locks them.
//   4. The child sends init descriptors of its PID and mount namespaces, for `mesh exec` and health checks.
//
//   If /proc were mounted from B, its read-only parts wouldn't be locked. Init keeps its own /proc and PIDs, and remains the
//   parent of everything it starts. So the launcher's exit, resource limits and the pause for a snapshot affect this program like
//   any other.

import CLinuxShims
import Glibc
import SystemIO

struct ProgramPIDNamespace {
    /// A container image's mount tree, before a copy into the workload's user namespace makes the kernel lock its mounts.
    struct UnlockedImageMounts {
        /// A descriptor of the mount namespace that holds the image's mounts. The outer (sidecar's) user namespace owns it.
        let mounts: Int32
        /// The mount points of volumes below /proc, which a fresh /proc would hide.
        let processFiles: [String]

        init(_ image: ImageLaunchPlan, mounts: Int32) {
            self.mounts = mounts
            processFiles = image.volumes.map(\.target).filter { $0.hasPrefix("/proc/") }
        }
    }

    let processes: Int32
    let mounts: Int32

    /// Forks PID 1 of a new PID namespace, and returns once the child has entered the workload's user namespace.
    ///
    /// - Parameters:
    ///   - user: the workload's user namespace. Pass nil for the workload's first process, which creates that namespace.
    ///   - body: runs in the child after the setup.
    static func forkAsPID1(
        in tree: UnlockedImageMounts, userNamespace user: Int32?, _ body: () -> Never
    ) throws(LaunchFailure) -> (process: pid_t, namespace: ProgramPIDNamespace) {
        let (own, childs) = try UnixSocketPacket.makeSocketPair()
        defer { close(own) }
        let child: pid_t = mesh_clone(UInt64(MESH_NEW_PROCESS_IDS), SIGCHLD)
        let code: Int32 = errno
        if child == 0 {
            close(own)
            setUpChildNamespaces(tree, userNamespace: user, reportingTo: childs)
            body()
        }
        close(childs)
        guard child > 0 else {
            throw LaunchFailure(
                "cannot start the program's process: \(errorText(code))",
                fix: code == ENOSPC
                    ? "raise the sysctl user.max_pid_namespaces" : ProcessLimitAdvice.advice(forErrno: code))
        }
        guard case .packet(let packet) = UnixSocketPacket.receive(from: own) else {
            throw LaunchFailure("the program's process exited during setup", fix: "see mesh check")
        }
        guard packet.descriptors.count == 2 else {
            throw LaunchFailure(String(decoding: packet.bytes, as: UTF8.self), fix: "")
        }
        return (child, ProgramPIDNamespace(processes: packet.descriptors[0], mounts: packet.descriptors[1]))
    }

    /// Forks an additional process into this PID namespace. Returns its PID in the parent, and 0 in the child.
    func fork() throws(LaunchFailure) -> pid_t {
        let own: Int32 = try ProgramPIDNamespace.openOwnNamespace(ofType: "pid")
        defer { close(own) }
        try checked(mesh_enter_namespace(processes, 0), "cannot enter the program's PID namespace")
        let child: pid_t = mesh_clone(0, SIGCHLD)
        let code: Int32 = errno
        if child == 0 { return 0 }
        // Switch back to init's own PID namespace. Otherwise all of init's later children would start in the program's namespace.
        guard mesh_enter_namespace(own, 0) == 0 else { _exit(ExitCode.ownFailure) }
        guard child < 0 else { return child }
        // Forking fails with ENOMEM if the namespace's PID 1 has exited.
        throw code == ENOMEM
            ? LaunchFailure("the program has exited, or the host is out of memory", fix: "see mesh ps")
            : LaunchFailure(
                "cannot start a process: \(errorText(code))", fix: ProcessLimitAdvice.advice(forErrno: code))
    }

    func closeDescriptors() {
        close(processes)
        close(mounts)
    }

    /// Opens the calling process's namespace of the given type, such as `mnt` or `pid`.
    static func openOwnNamespace(ofType name: String) throws(LaunchFailure) -> Int32 {
        try checked(open("/proc/self/ns/\(name)", O_RDONLY | O_CLOEXEC), "cannot open the \(name) namespace")
    }

    private static func setUpChildNamespaces(
        _ tree: UnlockedImageMounts, userNamespace user: Int32?, reportingTo channel: Int32
    ) {
        do throws(LaunchFailure) {
            try checked(mesh_enter_namespace(tree.mounts, 0), "cannot enter the image's file system")
            try MountSetup.unshareMountNamespace()
            // Stop mounts from propagating out of this namespace. The image's mounts may be shared, and the new /proc mustn't
            // appear among them.
            try MountSetup.makeMountsSlaves()
            try remountProc(keeping: tree.processFiles)
            if let user {
                try checked(mesh_enter_namespace(user, 0), "cannot enter the workload's namespaces")
            } else {
                try checked(mesh_unshare(Int32(MESH_NEW_USER)), "cannot create the workload's user namespace")
                {
                    $0 == ENOSPC ? "raise the sysctl user.max_user_namespaces" : ""
                }
            }
            try checked(mesh_unshare(Int32(MESH_NEW_MOUNTS)), "cannot copy the mounts")
            let descriptors: [Int32] = [
                try openOwnNamespace(ofType: "pid"), try openOwnNamespace(ofType: "mnt"),
            ]
            UnixSocketPacket.send([0], descriptors: descriptors, to: channel)
            for descriptor in descriptors + [channel] { close(descriptor) }
        } catch {
            UnixSocketPacket.send(Array(error.description.utf8), to: channel)
            _exit(ExitCode.ownFailure)
        }
    }

    private static func remountProc(keeping paths: [String]) throws(LaunchFailure) {
        var trees: [Int32] = []
        for path in paths { trees.append(try checked(mesh_open_tree(path, 1), "cannot bind-mount \(path)")) }
        try MountSetup.mountProc()
        for (path, tree) in zip(paths, trees) {
            try checked(mesh_move_mount(tree, path), "cannot mount a volume at \(path)")
            close(tree)
        }
    }
}
