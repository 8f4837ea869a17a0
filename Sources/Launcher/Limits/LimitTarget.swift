// Where a limit can be set on this host, for this user; or why it can't.
//
// Theory of operation
//
//   version 1   root makes a group below its own; nobody else may.
//   version 2   processes and limits don't go together in one group but at the top. So a launch needs a group that is
//               its alone, which it divides: mesh's processes here, the program there. systemd gives it one when
//               asked (`ScopeRequest`), or has given it one already (`Delegate=yes`). Without systemd root makes
//               one at the top.

import CLinuxShims
import Glibc
import SystemIO

enum LimitTarget: Equatable {
    /// In a tree of the controller's own: below this group.
    case below(String)
    /// This group is the launch's alone.
    case own(String)
    /// systemd is asked for a group; its socket.
    case scope(String)
    /// Below this, the tree's top, which systemd doesn't keep.
    case top(String)
    case nowhere(why: String, fix: String)

    /// The socket at which systemd is asked for a group.
    var manager: String? { if case .scope(let socket) = self { socket } else { nil } }
}

/// The controllers of control groups, by the kernel's names.
enum Controller: String, CaseIterable {
    case memory
    case processors = "cpu"
    case processes = "pids"
}

struct LimitTargets {
    let layout: ControlGroupLayout
    /// Whether systemd has just given this process a group.
    let isGiven: Bool
    let userID = geteuid()

    init(_ layout: ControlGroupLayout = .current(), isGiven: Bool = false) {
        self.layout = layout
        self.isGiven = isGiven
    }

    func target(of controller: Controller) -> LimitTarget {
        if let own = layout.older[controller.rawValue] {
            return userID == 0
                ? LimitTargets.writable(own) { .below(own) }
                : .nowhere(
                    why: "only root can set limits with cgroup v1",
                    fix: "boot with systemd.unified_cgroup_hierarchy=1, or run mesh as root")
        }
        guard let unified = layout.unified else {
            return .nowhere(why: "no control groups are mounted", fix: "mount them at /sys/fs/cgroup")
        }
        let target = target(in: unified)
        guard let directory = given(target, unified) else { return target }
        if LimitTargets.has(controller, in: directory) { return target }
        guard userID != 0, LimitTargets.has(controller, in: unified.top) else {
            return .nowhere(
                why: "the controller \(controller.rawValue) isn't available",
                fix: HostKind.current.advice(forController: controller.rawValue))
        }
        return .nowhere(
            why: "the controller \(controller.rawValue) is not delegated to non-root users",
            fix: "as root: systemctl edit user@.service, and add [Service] Delegate=memory pids cpu")
    }

    private static func has(_ controller: Controller, in group: String) -> Bool {
        let known: String = FileBytes.text(group + "/cgroup.controllers") ?? ""
        return known.split(whereSeparator: \.isWhitespace).contains(Substring(controller.rawValue))
    }

    private func target(in unified: (top: String, own: String)) -> LimitTarget {
        if access(unified.own, W_OK) == 0, isGiven || mesh_group_is_delegated(unified.own) == 1,
            FileBytes.text(unified.own + "/cgroup.procs") == "\(getpid())\n"
        {
            return .own(unified.own)
        }
        if isGiven { return .nowhere(why: "cannot create a child cgroup in the systemd scope", fix: "") }
        if let socket = manager { return .scope(socket) }
        guard userID == 0 else {
            return .nowhere(
                why: "no systemd user manager is running, which non-root users need to set limits",
                fix: "run loginctl enable-linger")
        }
        // Only the tree's own top has no type, and may have processes beside groups with limits.
        guard !Directories.exists(unified.top + "/cgroup.type") else {
            return .nowhere(
                why: "cannot create a child cgroup in this container",
                fix: "set limits on the container instead")
        }
        return LimitTargets.writable(unified.top) { .top(unified.top) }
    }

    /// systemd's socket for root, or for this user.
    private var manager: String? {
        let session = "/run/user/\(userID)"
        let directories =
            userID == 0 ? ["/run"] : [session, Directories.environment("XDG_RUNTIME_DIR") ?? session]
        return directories.map { $0 + "/systemd/private" }.first(where: Directories.exists)
    }

    /// The group whose controllers the target can have.
    private func given(_ target: LimitTarget, _ unified: (top: String, own: String)) -> String? {
        switch target {
        case .own(let directory), .top(let directory): directory
        case .scope:
            userID == 0
                ? unified.top
                : unified.top + "/user.slice/user-\(userID).slice/user@\(userID).service"
        case .below, .nowhere: nil
        }
    }

    private static func writable(_ directory: String, _ target: () -> LimitTarget) -> LimitTarget {
        guard access(directory, W_OK) != 0 else { return target() }
        return .nowhere(
            why: "cannot write to \(directory): \(errorText(errno))",
            fix: "in a container, set limits on the container instead")
    }
}
