// The pid namespace in which an image's program is process 1.
//
// Theory of operation
//
//   init ─ clone, with a new pid namespace of A ─► child: copies the image's mounts of A, and mounts its own /proc there
//                                                         enters B, and copies the mounts again, where they are locked
//        ◄─ descriptors of its pid and mount namespaces, for `mesh exec` and health checks ─
//
//   A /proc that was mounted from B wouldn't have its read-only parts locked. Init keeps its own /proc and numbers, and stays
//   the parent of all that it starts. So the launcher's death, limits and the pause for a snapshot reach the program as any other.

import CLinuxShims
import Glibc
import SystemIO

struct ProgramNamespace {
    /// An image's tree before it is locked.
    struct Tree {
        /// A descriptor of its mount namespace in A.
        let mounts: Int32
        /// The mount points of volumes below /proc, which a fresh /proc would hide.
        let processFiles: [String]

        init(_ image: ImagePlan, mounts: Int32) {
            self.mounts = mounts
            processFiles = image.volumes.map(\.target).filter { $0.hasPrefix("/proc/") }
        }
    }

    let processes: Int32
    let mounts: Int32

    /// Forks a process 1, and returns once that is in B.
    ///
    /// - Parameters:
    ///   - user: B; nil for the workload's first process, which makes it.
    ///   - body: what the child does then.
    static func start(
        in tree: Tree, user: Int32?, _ body: () -> Never
    ) throws(LaunchFailure) -> (process: pid_t, namespace: ProgramNamespace) {
        let (own, childs) = try Packet.pair()
        defer { close(own) }
        let child: pid_t = mesh_clone(UInt64(MESH_NEW_PROCESS_IDS), SIGCHLD)
        let code: Int32 = errno
        if child == 0 {
            close(own)
            enter(tree, user: user, tell: childs)
            body()
        }
        close(childs)
        guard child > 0 else {
            throw LaunchFailure(
                "cannot start the program's process: \(errorText(code))",
                fix: code == ENOSPC ? "raise the sysctl user.max_pid_namespaces" : ProcessLimits.fix(code))
        }
        guard case .packet(let packet) = Packet.receive(from: own) else {
            throw LaunchFailure("the program's process exited during setup", fix: "see mesh check")
        }
        guard packet.descriptors.count == 2 else {
            throw LaunchFailure(String(decoding: packet.bytes, as: UTF8.self), fix: "")
        }
        return (child, ProgramNamespace(processes: packet.descriptors[0], mounts: packet.descriptors[1]))
    }

    /// Forks a further process into the namespace.
    ///
    /// - Returns: 0 in the child.
    func fork() throws(LaunchFailure) -> pid_t {
        let own: Int32 = try ProgramNamespace.own("pid")
        defer { close(own) }
        try checked(mesh_enter_namespace(processes, 0), "cannot enter the program's PID namespace")
        let child: pid_t = mesh_clone(0, SIGCHLD)
        let code: Int32 = errno
        if child == 0 { return 0 }
        // All later children of init would begin in that namespace.
        guard mesh_enter_namespace(own, 0) == 0 else { _exit(ExitCode.ownFailure) }
        guard child < 0 else { return child }
        // A namespace takes no new process once its first one has ended.
        throw code == ENOMEM
            ? LaunchFailure("the program has exited, or the host is out of memory", fix: "see mesh ps")
            : LaunchFailure("cannot start a process: \(errorText(code))", fix: ProcessLimits.fix(code))
    }

    func release() {
        close(processes)
        close(mounts)
    }

    /// A descriptor of one of the caller's namespaces.
    static func own(_ name: String) throws(LaunchFailure) -> Int32 {
        try checked(open("/proc/self/ns/\(name)", O_RDONLY | O_CLOEXEC), "cannot open the \(name) namespace")
    }

    private static func enter(_ tree: Tree, user: Int32?, tell channel: Int32) {
        do throws(LaunchFailure) {
            try checked(mesh_enter_namespace(tree.mounts, 0), "cannot enter the image's file system")
            try MountSetup.enterCopy()
            // This /proc must not reach the image's tree, whose mounts may be shared.
            try MountSetup.follow()
            try mountProcesses(keeping: tree.processFiles)
            if let user {
                try checked(mesh_enter_namespace(user, 0), "cannot enter the workload's namespaces")
            } else {
                try checked(mesh_unshare(Int32(MESH_NEW_USER)), "cannot create the workload's user namespace")
                {
                    $0 == ENOSPC ? "raise the sysctl user.max_user_namespaces" : ""
                }
            }
            try checked(mesh_unshare(Int32(MESH_NEW_MOUNTS)), "cannot copy the mounts")
            let descriptors: [Int32] = [try own("pid"), try own("mnt")]
            Packet.send([0], descriptors: descriptors, to: channel)
            for descriptor in descriptors + [channel] { close(descriptor) }
        } catch {
            Packet.send(Array(error.description.utf8), to: channel)
            _exit(ExitCode.ownFailure)
        }
    }

    private static func mountProcesses(keeping paths: [String]) throws(LaunchFailure) {
        var trees: [Int32] = []
        for path in paths { trees.append(try checked(mesh_open_tree(path, 1), "cannot bind-mount \(path)")) }
        try MountSetup.mountProcesses()
        for (path, tree) in zip(paths, trees) {
            try checked(mesh_move_mount(tree, path), "cannot mount a volume at \(path)")
            close(tree)
        }
    }
}
