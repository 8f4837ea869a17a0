// General host checks: kernel, clock, resource limits and installed programs.

import CLinuxShims
import Glibc
import HostSupport
import Primitives
import SystemIO

enum HostChecks {
    static func findings() -> [CheckFinding] {
        [
            checkKernel(kernelRelease), checkSeccomp(), checkClock(WallTime.currentSeconds()),
            checkDescriptorLimit(), checkLockedMemory(),
            checkExecutables(),
        ]
            + [checkAppArmor(), checkLoad()].compactMap { $0 }
    }

    private static func checkAppArmor() -> CheckFinding? {
        guard let hasProfile = LinuxSecurityModule.hasImageProfile else { return nil }
        guard !hasProfile else { return .ok("AppArmor", "the host's profiles don't apply inside images") }
        let settle: String = Directory.parent(of: ProgramSearch.ownDirectory) + "/lib/mesh/settle"
        return .note(
            "AppArmor",
            "the profile \(LinuxSecurityModule.imageProfile) isn't loaded, so programs in images get the "
                + "host's profile for the same path",
            fix: access(settle, X_OK) == 0 ? "as root: \(settle) install" : "install mesh as root")
    }

    private static func checkLoad() -> CheckFinding? {
        HostLoad.overloadNote.map {
            .note("load", "\($0), so other hosts and programs may appear unresponsive", fix: "see mesh top")
        }
    }

    /// Checks for seccomp support. Without it, most processes still run, with weaker confinement. Some refuse to run, such as the
    /// user-space stack and the processes for HTTP and scripts.
    private static func checkSeccomp() -> CheckFinding {
        guard mesh_seccomp_is_supported() == 1 else {
            return .note(
                "seccomp",
                "this kernel cannot filter system calls: egress is unavailable, and processes are "
                    + "less confined",
                fix: "use a kernel with CONFIG_SECCOMP_FILTER")
        }
        return .ok("seccomp", "system calls can be filtered")
    }

    /// Checks the limit on locked memory, which keeps keys from being swapped out. A sidecar locks two pages, plus one per 63
    /// sessions; the node and the issuer lock two each.
    private static func checkLockedMemory() -> CheckFinding {
        var limit = rlimit()
        // 8 is RLIMIT_MEMLOCK, which isn't imported into Swift.
        getrlimit(__rlimit_resource_t(8), &limit)
        let most = limit.rlim_cur
        guard most >= 65_536 else {
            return .note(
                "locked memory", "a process may lock only \(most) bytes, so keys may be swapped out",
                fix: "raise the memlock limit (ulimit -l) to 64 KiB or more")
        }
        var raised = rlimit(rlim_cur: most, rlim_max: .max)
        if geteuid() == 0, setrlimit(__rlimit_resource_t(8), &raised) < 0 {
            return .note(
                "locked memory",
                "root's workloads may lock \(limit.rlim_max / 1024) KiB, since this root lacks CAP_SYS_RESOURCE",
                fix: "if programs need more, raise the hard memlock limit of this container or service"
            )
        }
        return .ok("locked memory", most == .max ? "unlimited" : "a process may lock \(most / 1024) KiB")
    }

    private static var kernelRelease: String {
        var names = utsname()
        uname(&names)
        return withUnsafeBytes(of: names.release) { String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self) }
    }

    /// Checks the kernel version. mesh needs close_range(2) from Linux 5.9, and images also need mount_setattr(2) from 5.12.
    static func checkKernel(_ release: String) -> CheckFinding {
        let numbers = release.split { $0 == "." || $0 == "-" }.prefix(2).compactMap { Int($0) }
        guard numbers.count == 2, (numbers[0], numbers[1]) >= (5, 9) else {
            return .error("kernel", "Linux \(release) is too old", fix: "use Linux 5.12 or later")
        }
        guard (numbers[0], numbers[1]) >= (5, 12) else {
            return .note(
                "kernel", "Linux \(release) can run host programs, but not images",
                fix: "use Linux 5.12 or later")
        }
        return .ok("kernel", "Linux \(release)")
    }

    /// Checks the system clock. Certificates are valid for an hour, so a larger difference between two hosts' clocks closes the
    /// flows between them.
    static func checkClock(_ now: Int) -> CheckFinding {
        let text = WallTime.rfc3339(seconds: now)
        // The plausible range is 2025-01-01 to 2100-01-01.
        guard (1_735_689_600..<4_102_444_800).contains(now) else {
            return .error("clock", "the system time \(text) is implausible", fix: "set the clock")
        }
        guard mesh_clock_is_kept() != 0 else {
            return .note(
                "clock", "\(text), not synchronized, which matters with multiple hosts",
                fix: "run chrony or systemd-timesyncd")
        }
        return .ok("clock", "\(text), synchronized")
    }

    /// Checks the file descriptor limit. The check allows three descriptors per flow in a sidecar, which handles at most
    /// `Limits.flowsMaximum` flows.
    private static func checkDescriptorLimit() -> CheckFinding {
        var limit = rlimit()
        getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)
        let most = limit.rlim_max
        guard most >= 32_768 else {
            return .note(
                "descriptors",
                "the limit is \(most) per process, so a sidecar can handle about \(most / 3) flows",
                fix: "raise the hard nofile limit (ulimit -Hn) to 32768")
        }
        return .ok("descriptors", "the limit is \(most) per process")
    }

    /// Checks that `mesh-launch`, `mesh-sidecar` and `mesh-node` are in the same directory as this executable.
    private static func checkExecutables() -> CheckFinding {
        let path = realpath("/proc/self/exe", nil)
        defer { free(path) }
        let own = path.map { String(cString: $0) } ?? ""
        let directory = own.lastIndex(of: "/").map { String(own[..<$0]) } ?? "/"
        let missing = ["mesh-launch", "mesh-sidecar", "mesh-node"].filter {
            access("\(directory)/\($0)", X_OK) != 0
        }
        guard missing.isEmpty else {
            return .error(
                "programs", "\(missing.joined(separator: ", ")) can't be found in \(directory)",
                fix: "install mesh with make install")
        }
        return .ok("programs", "all in \(directory)")
    }
}
