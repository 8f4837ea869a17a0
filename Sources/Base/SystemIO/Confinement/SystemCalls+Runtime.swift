// The system calls that libc and the Swift runtime need in a confined mesh process.

import CLinuxShims
import Glibc

extension SystemCalls {
    package static let runtime = bareRuntime + keysAndLibraries
    /// The runtime's system calls for a process that has no secret keys and loads no libraries.
    package static let bareRuntime = memory + threads + signals + time + itself
    /// The runtime's system calls for a process that has no secret keys, loads no libraries and starts no threads.
    static let singleThread: [SystemCall] =
        memory + signals + time + [
            SystemCall("futex", SYS_futex, because: "locks"),
            SystemCall("getpid", SYS_getpid, because: "abort raises its own signal"),
            SystemCall("gettid", SYS_gettid, because: "abort raises its own signal"),
            SystemCall("exit_group", SYS_exit_group, because: "process exit"),
        ]

    private static let keysAndLibraries: [SystemCall] = [
        SystemCall(
            "mmap", SYS_mmap, .hasNoBits(2, PROT_WRITE), .hasNoBits(3, MAP_ANONYMOUS),
            only: "a file, not writable",
            because: "libcrypto, and modules of the host's resolver, are loaded when they are first needed"),
        SystemCall("mlock", SYS_mlock, because: "keys that are never swapped out"),
        SystemCall("munlock", SYS_munlock, because: "keys that are never swapped out"),
    ]

    private static let memory: [SystemCall] = [
        SystemCall("brk", SYS_brk, because: "malloc's heap"),
        SystemCall(
            "mmap", SYS_mmap, .hasNoBits(2, PROT_EXEC), only: "not executable",
            because: "malloc, stacks of threads"),
        SystemCall(
            "mprotect", SYS_mprotect, .hasNoBits(2, PROT_EXEC), only: "not executable",
            because: "malloc, guard pages, relocations of a loaded library"),
        SystemCall("munmap", SYS_munmap, because: "malloc, stacks of threads"),
        SystemCall("mremap", SYS_mremap, because: "realloc"),
        SystemCall(
            "madvise", SYS_madvise, because: "malloc, stacks of exited threads, excluding memory from dumps"),
        SystemCall("getrandom", SYS_getrandom, because: "keys, hash seeds"),
    ]

    /// CLONE_THREAD | CLONE_VM, without which clone(2) would create a process.
    private static let threadFlags: Int32 = 0x0001_0000 | 0x0000_0100

    /// The CLONE_NEW… flags with which clone(2) creates namespaces.
    private static let namespaceFlags: Int32 = 0x7E02_0000

    private static let threads: [SystemCall] = [
        SystemCall(
            "clone", SYS_clone, .hasAllBits(0, threadFlags), .hasNoBits(0, namespaceFlags), only: "threads",
            because: "threads"),
        SystemCall("futex", SYS_futex, because: "locks"),
        SystemCall("set_robust_list", SYS_set_robust_list, because: "thread startup"),
        SystemCall("rseq", SYS_rseq, because: "thread startup"),
        SystemCall("sched_getaffinity", SYS_sched_getaffinity, because: "the number of processors"),
        SystemCall("sched_yield", SYS_sched_yield, because: "locks, busy polling"),
        SystemCall("gettid", SYS_gettid, because: "thread ID"),
        SystemCall(
            "prctl", SYS_prctl, .is(0, 15), only: "PR_SET_NAME", because: "names of threads"),
        SystemCall("exit", SYS_exit, because: "thread exit"),
        SystemCall("exit_group", SYS_exit_group, because: "process exit"),
    ]

    private static let signals: [SystemCall] = [
        SystemCall("rt_sigaction", SYS_rt_sigaction, because: "signals that are ignored"),
        SystemCall(
            "rt_sigprocmask", SYS_rt_sigprocmask, because: "signals are blocked while a thread starts"),
        SystemCall("rt_sigreturn", SYS_rt_sigreturn, because: "returning from a signal handler"),
        SystemCall("sigaltstack", SYS_sigaltstack, because: "the crash handler's stack"),
        SystemCall(
            "tgkill", SYS_tgkill, .is(0, getpid()), only: "itself", because: "abort raises its own signal"),
        SystemCall("restart_syscall", SYS_restart_syscall, because: "resuming a wait after a stop signal"),
    ]

    /// The system calls for clocks and sleeping. The vDSO handles most clock reads without a system call.
    private static let time: [SystemCall] = [
        SystemCall("clock_gettime", SYS_clock_gettime, because: "clocks"),
        SystemCall("clock_getres", SYS_clock_getres, because: "clocks"),
        SystemCall("gettimeofday", SYS_gettimeofday, because: "clocks"),
        SystemCall("clock_nanosleep", SYS_clock_nanosleep, because: "sleeping"),
        SystemCall("nanosleep", SYS_nanosleep, because: "sleeping"),
    ]

    private static let itself: [SystemCall] = [
        SystemCall("getpid", SYS_getpid, because: "process ID, for status and peers on unix sockets"),
        SystemCall("getppid", SYS_getppid, because: "parent process ID"),
        SystemCall("getuid", SYS_getuid, because: "user ID"),
        SystemCall("geteuid", SYS_geteuid, because: "user ID"),
        SystemCall("getgid", SYS_getgid, because: "group ID"),
        SystemCall("getegid", SYS_getegid, because: "group ID"),
        SystemCall("uname", SYS_uname, because: "the host's name"),
        SystemCall("sysinfo", SYS_sysinfo, because: "memory size, which libc uses to tune itself"),
        SystemCall(
            "ioctl", SYS_ioctl, .is(1, 0x5401), only: "TCGETS",
            because: "stdio asks whether it writes to a terminal"),
        SystemCall("getrusage", SYS_getrusage, because: "metrics"),
        SystemCall(
            "prlimit64", SYS_prlimit64, .is(0, 0), only: "itself",
            because: "limits on stack size, open files and locked memory"),
    ]
}
