// The kind of system that mesh runs on, which selects the advice for a missing kernel feature.

import Glibc

package enum HostPlatform: Equatable, Sendable {
    case machine
    case raspberryPi
    /// A system container of LXC, Incus or Proxmox.
    case lxc
    /// An application container of docker, podman or Kubernetes.
    case container

    package static var current: HostPlatform {
        HostPlatform(
            container: FileBytes.readText("/run/systemd/container") ?? "",
            firstEnvironment: FileBytes.read("/proc/1/environ") ?? [],
            model: FileBytes.readText("/sys/firmware/devicetree/base/model") ?? "",
            hasEngineMark: getpid() == 1 || getenv("KUBERNETES_SERVICE_HOST") != nil
                || ["/.dockerenv", "/run/.containerenv"].contains { (path: String) in access(path, F_OK) == 0
                })
    }

    /// Determines the kind of system.
    ///
    /// - Parameters:
    ///   - container: the container type that systemd has recorded.
    ///   - firstEnvironment: the environment variables of process 1, which normally only root can read.
    ///   - model: the board's name in the device tree.
    ///   - hasEngineMark: whether there is a sign of a container engine, such as /.dockerenv.
    package init(container: String, firstEnvironment: [UInt8], model: String, hasEngineMark: Bool = false) {
        let variables: [ArraySlice<UInt8>] = firstEnvironment.split(separator: 0)
        if container.hasPrefix("lxc") || variables.contains(where: { $0.starts(with: "container=lxc".utf8) })
        {
            self = .lxc
        } else if hasEngineMark || ["docker", "podman", "oci"].contains(where: container.hasPrefix) {
            self = .container
        } else {
            self = model.hasPrefix("Raspberry Pi") ? .raspberryPi : .machine
        }
    }

    /// A suggestion to use `mesh-launch --beside`, appended to the error's advice when a container's settings prevent a launch.
    /// Empty unless mesh runs in an application container, such as docker's.
    package var besideModeSuggestion: String {
        self == .container
            ? "; or run mesh-launch --beside, which needs no such setting (see docs/guides/containers.md)"
            : ""
    }

    /// The advice to show when a container forbids a required system call.
    package static var adviceForSeccomp: String {
        "use the seccomp profile /usr/share/doc/mesh/container/seccomp.json (docker: "
            + "--security-opt seccomp=FILE, Kubernetes: "
            + "seccompProfile type Localhost), and an AppArmor profile that allows mounts"
            + container.besideModeSuggestion
    }

    /// The advice to show when /proc can't be mounted.
    package var adviceForProcMount: String {
        self == .lxc
            ? "on the container's host, allow nesting (Proxmox: pct set ID --features nesting=1; Incus: security.nesting=true)"
            : "in a container, unmask /proc (docker: --security-opt systempaths=unconfined, podman:"
                + " --security-opt unmask=ALL, Kubernetes: procMount: Unmasked and hostUsers: false)"
                + HostPlatform.container.besideModeSuggestion
    }

    /// The advice to show when /dev/net/tun is missing.
    package var adviceForTUN: String {
        guard self != .container else { return "pass the device to the container (--device /dev/net/tun)" }
        return self == .lxc
            ? "on the container's host, pass the device in (Proxmox: pct set ID --dev0 /dev/net/tun,mode=0666; "
                + "LXC: lxc.mount.entry = /dev/net/tun dev/net/tun none bind,create=file)"
            : "as root: mkdir -p /dev/net && mknod -m 0666 /dev/net/tun c 10 200 (after modprobe tun)"
    }

    package func adviceForMissingModule(_ name: String) -> String {
        "as root\(self == .lxc || self == .container ? " on the container's host" : ""): modprobe \(name)"
    }

    /// Returns the advice to show when a cgroup controller is unavailable even to root.
    package func adviceForMissingCgroupController(_ name: String) -> String {
        switch self {
        case .lxc, .container: "enable it on the container's host, or limit the whole container"
        case .raspberryPi: "add cgroup_enable=\(name) to the line in /boot/firmware/cmdline.txt, and reboot"
        case .machine:
            "remove cgroup_disable=\(name) from the kernel's command line, or use a kernel that has it"
        }
    }
}
