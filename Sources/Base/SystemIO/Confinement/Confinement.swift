// Drops the privileges that a process no longer needs, after its setup and before it reads any untrusted input.
//
// Theory of operation
//
//   `confineProcess` is called while the process has one thread; threads that it starts later inherit everything. The steps are, in
//   order: disable core dumps and tracing by the same user; drop all capabilities but the named ones; forbid gaining privileges
//   through exec; and finally install the system call allowlist, which lacks the calls that could undo these steps. A call that
//   isn't on the list fails with EPERM, and the kernel logs it. A call that mesh never makes but an attacker needs
//   (`docs/reference/system-calls.md`) kills the process.
//
//   A step that the kernel doesn't support is skipped and reported, never silently. Most processes then run with weaker
//   confinement, but those that inspect HTTP or run scripts treat the failure as an error.

import CLinuxShims
import Glibc

package enum Confinement {
    /// Confines this process.
    ///
    /// - Parameters:
    ///   - capabilities: the capabilities to keep, as a mask of 1 << CAP_… bits.
    ///   - calls: all system calls that the process and its children will make.
    /// - Returns: the steps that failed, for logging.
    package static func confineProcess(keepingCapabilities capabilities: UInt64, allowing calls: [SystemCall])
        -> [SystemError]
    {
        var failures: [SystemError] = []
        func recordIfFailed(_ stage: String, _ result: Int32) {
            if result != 0 { failures.append(SystemError(stage)) }
        }
        recordIfFailed("disable tracing", mesh_set_dumpable(0))
        var none = rlimit(rlim_cur: 0, rlim_max: 0)
        recordIfFailed("disable core dumps", setrlimit(__rlimit_resource_t(RLIMIT_CORE.rawValue), &none))
        recordIfFailed("drop capabilities", mesh_keep_capabilities(capabilities))
        recordIfFailed("forbid new privileges", mesh_set_no_new_privileges())
        recordIfFailed("filter system calls", installSeccompFilter(calls))
        return failures
    }

    private static func installSeccompFilter(_ calls: [SystemCall]) -> Int32 {
        let rules = calls.map(\.seccompRule)
        return mesh_seccomp_allow_or_die(rules, rules.count)
    }
}
