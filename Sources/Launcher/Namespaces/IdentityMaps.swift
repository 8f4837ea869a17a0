// Writes the uid_map and gid_map files of user namespaces.

import Glibc
import SystemIO

extension IDMappingPlan {
    /// Writes the ID maps of the outer user namespace (A), which `process` is in. The calling process must be in the parent namespace.
    func writeOuterNamespaceIDMaps(for process: pid_t) throws(LaunchFailure) {
        switch writer {
        case .anybody, .launcher:
            // A non-root user may write gid_map only after setgroups(2) has been disabled.
            if writer == .anybody {
                try IDMappingPlan.writeProcFile("/proc/\(process)/setgroups", to: "deny")
            }
            try IDMappingPlan.writeProcFile("/proc/\(process)/uid_map", to: IDMappingPlan.mapFileText(users))
            try IDMappingPlan.writeProcFile("/proc/\(process)/gid_map", to: IDMappingPlan.mapFileText(groups))
        case .subordinate:
            try IDMappingPlan.runIDMapProgram("newuidmap", process, users)
            try IDMappingPlan.runIDMapProgram("newgidmap", process, groups)
        }
    }

    /// Writes the uid_map and gid_map of `process`, which is in the inner of two nested user namespaces (B). The calling process
    /// must be in the outer namespace (A), and hold its capabilities there.
    func writeInnerNamespaceIDMaps(for process: pid_t) throws(LaunchFailure) {
        try IDMappingPlan.writeProcFile("/proc/\(process)/uid_map", to: IDMappingPlan.mapFileText(innerUsers))
        try IDMappingPlan.writeProcFile(
            "/proc/\(process)/gid_map", to: IDMappingPlan.mapFileText(innerGroups))
    }

    private static func writeProcFile(_ path: String, to value: String) throws(LaunchFailure) {
        guard FileBytes.writeKernelSetting(path, to: value) else {
            let code = errno
            throw LaunchFailure(
                "cannot write \"\(value.split(separator: "\n").joined(separator: ", "))\" to \(path): "
                    + errorTextWithSecurityHint(code),
                fix: HostPlatform.current == .container
                    ? "run the container as a user other than root, or give it the capabilities SETUID, SETGID and SETFCAP"
                        + HostPlatform.container.besideModeSuggestion
                    : code == EPERM || code == EACCES
                        ? "if AppArmor restricts user namespaces (as on Ubuntu 24.04), run as root: "
                            + "sysctl -w kernel.apparmor_restrict_unprivileged_userns=0; see `mesh check`"
                        : "")
        }
    }

    private static func runIDMapProgram(
        _ program: String, _ process: pid_t, _ extents: [Extent]
    ) throws(LaunchFailure) {
        guard case .found(let path) = ExecutableLocator.search(OSString(program)) else {
            throw LaunchFailure(
                "user: root needs \(program), which isn't installed", fix: "install the package uidmap")
        }
        var words = [path.description, String(process)]
        for extent in extents {
            words += [extent.inside, extent.outside, extent.count].map { String($0) }
        }
        var output: [UInt8] = []
        let status = WaitStatus(raw: try ProgramSpawner.run(words, output: &output))
        guard status == .exited(code: 0) else {
            throw LaunchFailure(
                "`\(words.joined(separator: " "))` failed with \(status.text)",
                fix: "check the ID ranges in /etc/subuid and /etc/subgid")
        }
    }
}
