// The `mesh-sidecar scripts` process, which runs the Lua scripts of one workload's state store.

import CLinuxShims
import CLua
import Glibc
import Primitives
import SystemIO
import Transport
import Workloads

enum ScriptProcess {
    private static let channel = ScriptProcessConstants.channelDescriptor

    /// Runs scripts until the state store closes the channel. Loads the Lua libraries and enters the sandbox before reading any input.
    ///
    /// - Returns: the exit code.
    static func run() -> Int32 {
        mesh_set_parent_death_signal(SIGKILL)
        signal(SIGPIPE, SIG_IGN)
        _ = mesh_close_range(UInt32(channel) + 1, .max)
        let missing = mesh_lua_load().map { String(cString: $0) }
        if let reason = missing ?? enterSandbox() {
            mesh_lua_refuse(channel, reason)
            return 125
        }
        return mesh_lua_serve(channel, Limits.scriptInstructionsMaximum)
    }

    /// Enters the sandbox: an empty root, no privileges, limited memory and few system calls. Returns an error message on failure.
    private static func enterSandbox() -> String? {
        var listener: Int32 = -1
        var step: UnsafePointer<CChar>?
        // Set the file descriptor limit so that one descriptor is spare, because Landlock needs one while its rules are applied.
        let result = mesh_sandbox(UInt32(channel) + 2, nil, &listener, &step)
        // Set the parent-death signal again, because changing the user namespace may have cleared it.
        mesh_set_parent_death_signal(SIGKILL)
        guard result == 0 else {
            let failed = step.map { String(cString: $0) } ?? "enter the sandbox"
            return "cannot sandbox scripts: can't \(failed): \(SystemError("script process"))"
        }
        var memory = rlimit(rlim_cur: Limits.scriptMemoryMaximum, rlim_max: Limits.scriptMemoryMaximum)
        guard setrlimit(__rlimit_resource_t(RLIMIT_AS.rawValue), &memory) == 0 else {
            return "cannot limit the memory of scripts: \(SystemError("setrlimit"))"
        }
        return Confinement.applyScriptProcessSandbox().first.map { "cannot sandbox scripts: \($0)" }
    }
}

extension Confinement {
    package static let scriptsCalls = SystemCalls.scripts

    package static func applyScriptProcessSandbox() -> [SystemError] {
        confineProcess(keepingCapabilities: 0, allowing: scriptsCalls)
    }
}

extension SystemCalls {
    /// The system calls allowed in the script process, which needs only one thread, its channel and memory.
    static let scripts: [SystemCall] = [
        SystemCall("read", SYS_read, because: "the channel to the state"),
        SystemCall("write", SYS_write, because: "the channel to the state, the log"),
        SystemCall("writev", SYS_writev, because: "what libc says when it aborts"),
        SystemCall("brk", SYS_brk, because: "malloc's heap"),
        SystemCall("mmap", SYS_mmap, .hasNoBits(2, PROT_EXEC), only: "not executable", because: "malloc"),
        SystemCall("munmap", SYS_munmap, because: "malloc"),
        SystemCall("mremap", SYS_mremap, because: "realloc"),
        SystemCall("madvise", SYS_madvise, because: "malloc gives memory back"),
        SystemCall(
            "mprotect", SYS_mprotect, .hasNoBits(2, PROT_EXEC), only: "not executable", because: "malloc"),
        SystemCall("futex", SYS_futex, because: "locks"),
        SystemCall("getrandom", SYS_getrandom, because: "malloc's and Swift's hash seeds"),
        SystemCall("getpid", SYS_getpid, because: "abort raises its own signal"),
        SystemCall("gettid", SYS_gettid, because: "abort raises its own signal"),
        SystemCall(
            "tgkill", SYS_tgkill, .is(0, getpid()), only: "itself", because: "abort raises its own signal"),
        SystemCall("rt_sigprocmask", SYS_rt_sigprocmask, because: "abort raises its own signal"),
        SystemCall("rt_sigaction", SYS_rt_sigaction, because: "abort raises its own signal"),
        SystemCall("restart_syscall", SYS_restart_syscall, because: "a wait goes on after a stop"),
        SystemCall("exit_group", SYS_exit_group, because: "the process's end"),
    ]
}
