// The systemd unit that, if enabled, starts mesh-runner after a reboot.

import CLinuxShims
import Glibc
import HostSupport
import SystemIO
import Workloads

package struct RunnerBootUnit {
    private let unit = SystemdServiceUnit("mesh-runner.service")

    package init() {}

    /// The steps needed for workloads to return after a reboot; nil if there are none.
    package var advice: String? {
        // Give no advice for a runner with custom directories, because such a runner is usually temporary.
        guard !hasCustomDirectories else { return nil }
        guard access("/run/systemd/system", F_OK) == 0 else {
            return
                "to start workloads after a reboot, add this to the host's boot scripts: mesh-runner --detach"
        }
        guard unit.isInstalled else {
            return "workloads will not start after a reboot, because the unit \(unit.name) isn't installed; "
                + "install mesh with make install"
        }
        if unit.isRoot {
            return isEnabled ? nil : "to start workloads after a reboot: systemctl enable mesh-runner"
        }
        if isEnabled, unit.isLingerEnabled { return nil }
        return
            "to start workloads after a reboot: loginctl enable-linger && systemctl --user enable mesh-runner"
    }

    /// Enables the runner's start at boot, as far as this user is permitted.
    ///
    /// - Returns: instructions for the remaining manual step, or nil if there is none.
    package func enableAtBoot() -> String? {
        guard !hasCustomDirectories, unit.isInstalled, access("/run/systemd/system", F_OK) == 0, !isEnabled
        else {
            return advice
        }
        return unit.runSystemctl(["--quiet", "add-wants", "default.target", unit.name])
            && (unit.isRoot || unit.isLingerEnabled) ? nil : advice
    }

    /// Starts the unit, but only if it will also start the runner after the next reboot. Returns whether it was started.
    func startUnit() -> Bool {
        !hasCustomDirectories && unit.isInstalled && isEnabled && (unit.isRoot || unit.isLingerEnabled)
            && unit.runSystemctl(["start", unit.name])
    }

    private var hasCustomDirectories: Bool { MeshPaths.areOverridden(by: MeshPaths.ownVariables) }

    /// Whether any `.target.wants` directory links to the unit. All are searched because `systemctl add-wants` resolves the alias
    /// default.target, for example to graphical.target.
    private var isEnabled: Bool {
        let directories =
            unit.isRoot
            ? ["/etc/systemd/system"] : ["\(unit.home)/.config/systemd/user", "/etc/systemd/user"]
        return directories.contains { directory in
            FileBytes.entryNames(inDirectory: directory).contains {
                $0.hasSuffix(".target.wants") && access("\(directory)/\($0)/\(unit.name)", F_OK) == 0
            }
        }
    }
}
