// Makes the file trees of a workload's programs, as `MountSetup` describes them.

import CLinuxShims
import Glibc

final class WorkloadMounts {
    let plan: LaunchPlan
    /// Whether /sys shows W's devices.
    let hasOwnDevices: Bool
    /// The mount namespace of each program that has an image of its own, in the order of the plan's parts.
    private(set) var parts: [Int32] = []

    private let outer: Int32
    private let gate: RunGate
    private var trees: [MaskedTree] = []

    /// Leaves the caller in the tree of the workload's first program.
    init(_ plan: LaunchPlan, gate: RunGate) throws(LaunchFailure) {
        self.plan = plan
        self.gate = gate
        // Each entry of /run may take a descriptor for a moment. The program inherits the caller's limit.
        let resource = __rlimit_resource_t(RLIMIT_NOFILE.rawValue)
        var limit = rlimit()
        getrlimit(resource, &limit)
        var raised = rlimit(rlim_cur: limit.rlim_max, rlim_max: limit.rlim_max)
        setrlimit(resource, &raised)
        defer { setrlimit(resource, &limit) }
        try MountSetup.follow()
        for memory in plan.sharedMemory { try MountSetup.mountMemory(at: memory.path, bytes: memory.bytes) }
        if let image = plan.image { try ImageMounts.takeNames(of: image) }
        try MountSetup.mountProcesses { ProcessIDs.begin(launcher: plan.launcher) }
        hasOwnDevices = MountSetup.mountDevices()
        outer = try ProgramNamespace.own("mnt")
        for part in plan.parts {
            do throws(LaunchFailure) { try makeTree(of: part.image) } catch {
                throw LaunchFailure("\(part.name): \(error.what)", fix: error.fix)
            }
            parts.append(try ProgramNamespace.own("mnt"))
            try MountSetup.enter(outer)
        }
        try makeTree(of: plan.image)
    }

    private func makeTree(of image: ImagePlan?) throws(LaunchFailure) {
        try MountSetup.enterCopy()
        let count: Int = trees.count
        if let image {
            try ImageMounts(image: image, mounts: self).apply()
        } else {
            // A host without this file has nothing to mount over.
            if !Directories.isLink("/etc/resolv.conf") { _ = try MountSetup.place(for: "/etc/resolv.conf") }
            try prepareTree(of: "/", access: .following).start(
                at: try checked(open("/", Int32(MESH_PLACE_ONLY) | O_CLOEXEC), "cannot open /"))
        }
        if trees.count > count { try MountSetup.share() }
    }

    /// Call this while the host's files are in view.
    func prepareTree(of source: String, access: MaskedTree.Access) throws(LaunchFailure) -> MaskedTree {
        let tree = MaskedTree(
            source, access: access, plan.masks,
            name: RunViewStore.prefix(of: plan.instance) + "\(trees.count)", gate: gate)
        try tree.prepare(plan.masks)
        trees.append(tree)
        return tree
    }

    /// Call this once the workload's first process exists. Nil if it sees nothing of the host that needs a mask.
    func follow() throws(LaunchFailure) -> HostFollower? {
        guard trees.isEmpty else { return try HostFollower(trees, outer: outer, gate: gate, plan) }
        close(outer)
        return nil
    }
}
