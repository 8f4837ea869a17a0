// Builds the mount namespaces of a workload's programs. See `MountSetup` for the design.

import CLinuxShims
import Glibc

final class WorkloadMounts {
    let plan: LaunchPlan
    /// Whether /sys lists the workload's network devices instead of the host's.
    let hasOwnDevices: Bool
    /// The mount namespace of each additional program that has its own image, in the order of `LaunchPlan.parts`.
    private(set) var parts: [Int32] = []

    private let outer: Int32
    private let gate: RunDirectoryOpenInterceptor
    private var trees: [MaskedMountTree] = []

    /// Sets up the file system that each of the workload's programs sees. Afterwards the calling process is in the first
    /// program's mount namespace.
    init(_ plan: LaunchPlan, gate: RunDirectoryOpenInterceptor) throws(LaunchFailure) {
        self.plan = plan
        self.gate = gate
        // Raise the descriptor limit temporarily, because each entry of /run may need one. The program inherits the original limit.
        let resource = __rlimit_resource_t(RLIMIT_NOFILE.rawValue)
        var limit = rlimit()
        getrlimit(resource, &limit)
        var raised = rlimit(rlim_cur: limit.rlim_max, rlim_max: limit.rlim_max)
        setrlimit(resource, &raised)
        defer { setrlimit(resource, &limit) }
        try MountSetup.makeMountsSlaves()
        try plan.volumeServer?.attachMount()
        for memory in plan.sharedMemory { try MountSetup.mountTmpfs(at: memory.path, bytes: memory.bytes) }
        if let image = plan.image { try ImageMounts.isolateHostNameAndIPC(of: image) }
        try MountSetup.mountProc { ProgramPIDChooser.setNextPID(preferringLauncherPID: plan.launcher) }
        hasOwnDevices = MountSetup.mountSysfs()
        outer = try ProgramPIDNamespace.openOwnNamespace(ofType: "mnt")
        for part in plan.parts {
            do throws(LaunchFailure) { try buildMountTree(of: part.image) } catch {
                throw LaunchFailure("\(part.name): \(error.what)", fix: error.fix)
            }
            parts.append(try ProgramPIDNamespace.openOwnNamespace(ofType: "mnt"))
            try MountSetup.enterMountNamespace(outer)
        }
        try buildMountTree(of: plan.image)
    }

    private func buildMountTree(of image: ImageLaunchPlan?) throws(LaunchFailure) {
        try MountSetup.unshareMountNamespace()
        let count: Int = trees.count
        if let image {
            try ImageMounts(image: image, mounts: self).buildRootFileSystem()
        } else {
            // Create /etc/resolv.conf if the host lacks it, because the workload's version needs a mount point.
            if !MeshDirectorySetup.isSymbolicLink("/etc/resolv.conf") {
                _ = try MountSetup.resolveOrCreateFileMountPoint(for: "/etc/resolv.conf")
            }
            try prepareMasksForHostDirectory("/", access: .following).attachInitialMounts(
                at: try checked(open("/", Int32(MESH_PLACE_ONLY) | O_CLOEXEC), "cannot open /"))
        }
        if trees.count > count { try MountSetup.makeMountsShared() }
    }

    /// Prepares the mounts that hide masked paths inside the host directory `source` from the workload. Must be called while the
    /// host's files are still visible.
    func prepareMasksForHostDirectory(_ source: String, access: MaskedMountTree.MountAccess)
        throws(LaunchFailure) -> MaskedMountTree
    {
        let tree = MaskedMountTree(
            source, access: access, plan.masks,
            name: RunViewBackingDirectory.directoryNamePrefix(for: plan.instance) + "\(trees.count)",
            gate: gate)
        try tree.prepareMounts(plan.masks)
        trees.append(tree)
        return tree
    }

    /// Returns a monitor that keeps masked host paths hidden when the host's files change, or nil if no directory needs masking.
    /// Call this after the workload's first process has started.
    func makeMaskUpdateMonitor() throws(LaunchFailure) -> HostChangeMonitor? {
        guard trees.isEmpty else { return try HostChangeMonitor(trees, outer: outer, gate: gate, plan) }
        close(outer)
        return nil
    }
}
