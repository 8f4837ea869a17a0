// Where this user can create a cgroup for a resource limit on this host, or why that is impossible.
//
// Theory of operation
//
//   - cgroup v1: root creates a child of its own cgroup. Other users can't set limits.
//   - cgroup v2: only the root cgroup may both contain processes and enable controllers for children. So a launch needs an
//     exclusive cgroup, which it splits into one child for mesh's processes and one for the program. systemd provides it on
//     request (`SystemdScopeRequest`) or has already done so (`Delegate=yes`). Without systemd, root creates one under the root cgroup.

import CLinuxShims
import Glibc
import SystemIO

enum CgroupLocation: Equatable {
    /// Create the new cgroup under the given cgroup, which is in the controller's cgroup v1 hierarchy.
    case below(String)
    /// Use this cgroup, which belongs exclusively to the launch.
    case own(String)
    /// Request a scope from systemd at this socket path.
    case scope(String)
    /// Create the new cgroup under the given root cgroup. Used on a host where systemd doesn't manage the root cgroup.
    case top(String)
    case nowhere(why: String, fix: String)

    /// The path of systemd's socket if the cgroup has to be requested from systemd as a scope unit; otherwise nil.
    var systemdSocket: String? { if case .scope(let socket) = self { socket } else { nil } }
}

/// A cgroup controller. The raw value is the kernel's name for it.
enum CgroupController: String, CaseIterable {
    case memory
    case processors = "cpu"
    case processes = "pids"
}

struct CgroupLocationResolver {
    let layout: ControlGroupLayout
    /// Whether systemd has just moved this process into a new scope.
    let isGiven: Bool
    let userID = geteuid()

    init(_ layout: ControlGroupLayout = .current(), isGiven: Bool = false) {
        self.layout = layout
        self.isGiven = isGiven
    }

    func location(for controller: CgroupController) -> CgroupLocation {
        if let own = layout.older[controller.rawValue] {
            return userID == 0
                ? CgroupLocationResolver.locationRequiringWriteAccess(to: own) { .below(own) }
                : .nowhere(
                    why: "only root can set limits with cgroup v1",
                    fix: "boot with systemd.unified_cgroup_hierarchy=1, or run mesh as root")
        }
        guard let unified = layout.unified else {
            return .nowhere(why: "no control groups are mounted", fix: "mount them at /sys/fs/cgroup")
        }
        let target = cgroupV2Location(in: unified)
        guard let directory = controllerSourceCgroupPath(for: target, v2Paths: unified) else { return target }
        if CgroupLocationResolver.isAvailable(controller, in: directory) { return target }
        guard userID != 0, CgroupLocationResolver.isAvailable(controller, in: unified.top) else {
            return .nowhere(
                why: "the controller \(controller.rawValue) isn't available",
                fix: HostPlatform.current.adviceForMissingCgroupController(controller.rawValue))
        }
        return .nowhere(
            why: "the controller \(controller.rawValue) is not delegated to non-root users",
            fix: "as root: systemctl edit user@.service, and add [Service] Delegate=memory pids cpu")
    }

    private static func isAvailable(_ controller: CgroupController, in group: String) -> Bool {
        let known: String = FileBytes.readText(group + "/cgroup.controllers") ?? ""
        return known.split(whereSeparator: \.isWhitespace).contains(Substring(controller.rawValue))
    }

    private func cgroupV2Location(in unified: (top: String, own: String)) -> CgroupLocation {
        if access(unified.own, W_OK) == 0, isGiven || mesh_group_is_delegated(unified.own) == 1,
            FileBytes.readText(unified.own + "/cgroup.procs") == "\(getpid())\n"
        {
            return .own(unified.own)
        }
        if isGiven { return .nowhere(why: "cannot create a child cgroup in the systemd scope", fix: "") }
        if let socket = systemdSocket { return .scope(socket) }
        guard userID == 0 else {
            return .nowhere(
                why: "no systemd user manager is running, which non-root users need to set limits",
                fix: "run loginctl enable-linger")
        }
        // Only the real root cgroup lacks `cgroup.type`, and only it may contain processes alongside child cgroups with limits.
        guard !MeshDirectorySetup.exists(unified.top + "/cgroup.type") else {
            return .nowhere(
                why: "cannot create a child cgroup in this container",
                fix: "set limits on the container instead")
        }
        return CgroupLocationResolver.locationRequiringWriteAccess(to: unified.top) { .top(unified.top) }
    }

    /// The path of systemd's private socket: the system manager's for root, otherwise the user manager's. Nil if it doesn't exist.
    private var systemdSocket: String? {
        let session = "/run/user/\(userID)"
        let directories =
            userID == 0
            ? ["/run"] : [session, MeshDirectorySetup.environmentVariable("XDG_RUNTIME_DIR") ?? session]
        return directories.map { $0 + "/systemd/private" }.first(where: MeshDirectorySetup.exists)
    }

    /// Returns the cgroup whose `cgroup.controllers` determines which controllers are available to `target`.
    private func controllerSourceCgroupPath(
        for target: CgroupLocation, v2Paths unified: (top: String, own: String)
    )
        -> String?
    {
        switch target {
        case .own(let directory), .top(let directory): directory
        case .scope:
            userID == 0
                ? unified.top
                : unified.top + "/user.slice/user-\(userID).slice/user@\(userID).service"
        case .below, .nowhere: nil
        }
    }

    private static func locationRequiringWriteAccess(
        to directory: String, makeLocation target: () -> CgroupLocation
    )
        -> CgroupLocation
    {
        guard access(directory, W_OK) != 0 else { return target() }
        return .nowhere(
            why: "cannot write to \(directory): \(errorText(errno))",
            fix: "in a container, set limits on the container instead")
    }
}
