// mesh-node's systemd unit, which restarts the node after a reboot because other hosts need it.

import Glibc
import HostSupport
import Workloads

package struct MeshNodeServiceUnit {
    private let unit = SystemdServiceUnit("mesh-node.service")
    /// Whether the node is the system-wide node. A different systemd unit restarts that node automatically, so `unit` isn't needed.
    private let isShared: Bool

    package init(_ paths: MeshPaths) { isShared = paths.domain != paths.state }

    /// Starts the unit if it is installed and responsible for this node. Returns whether systemd takes care of the node.
    func start() -> Bool { isShared || isUsable && unit.runSystemctl(["--quiet", "start", unit.name]) }

    /// Enables the unit at boot, as far as this user is permitted.
    ///
    /// - Returns: instructions for the remaining manual step, or nil if there is none.
    package func enableAtBoot() -> String? {
        // Don't start a node with custom directories at boot, because such a node is usually temporary.
        guard !hasCustomDirectories, !isShared else { return nil }
        guard access("/run/systemd/system", F_OK) == 0 else {
            return "to start the node after a reboot, add this to the host's boot scripts: mesh-node"
        }
        guard unit.isInstalled else {
            return
                "the node will not start after a reboot, because the unit \(unit.name) isn't "
                + "installed; install mesh with make install"
        }
        let target = unit.isRoot ? "multi-user.target" : "default.target"
        let words = ["add-wants", target, unit.name]
        if !isEnabled(forSystemdTarget: target), !unit.runSystemctl(["--quiet"] + words) {
            let own = unit.isRoot ? "" : " --user"
            return "to start this host's node after a reboot: systemctl\(own) "
                + words.joined(separator: " ")
        }
        guard !unit.isRoot, !unit.isLingerEnabled else { return nil }
        return "to start this host's node after a reboot, as root: loginctl enable-linger \(unit.user)"
    }

    private var isUsable: Bool {
        let session = getenv("XDG_RUNTIME_DIR").map { String(cString: $0) } ?? ""
        return !hasCustomDirectories && unit.isInstalled
            && access(unit.isRoot ? "/run/systemd/private" : session + "/systemd/private", F_OK) == 0
    }

    private var hasCustomDirectories: Bool {
        MeshPaths.areOverridden(by: MeshPaths.ownVariables + MeshPaths.sessionVariables)
    }

    private func isEnabled(forSystemdTarget target: String) -> Bool {
        let directory = unit.isRoot ? "/etc/systemd/system" : "\(unit.home)/.config/systemd/user"
        return access("\(directory)/\(target).wants/\(unit.name)", F_OK) == 0
    }
}
