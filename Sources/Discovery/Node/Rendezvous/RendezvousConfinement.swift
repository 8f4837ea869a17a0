// The sandbox that the DHT process enters before it receives outside traffic. The sandbox forbids opening files or sockets, and
// starting threads or programs.

import CLinuxShims
import Glibc
import SystemIO
import Transport

extension Confinement {
    package static let rendezvousCalls: [SystemCall] =
        oldWaiting + [
            SystemCall("ppoll", SYS_ppoll, because: "waiting for datagrams and commands"),
            SystemCall("recvfrom", SYS_recvfrom, because: "datagrams and commands"),
            SystemCall("sendto", SYS_sendto, because: "datagrams and reports"),
            SystemCall("close", SYS_close, because: "closing the log after confinement"),
            SystemCall("getrandom", SYS_getrandom, because: "query IDs, hash seeds"),
            SystemCall("clock_gettime", SYS_clock_gettime, because: "clocks"),
            SystemCall("brk", SYS_brk, because: "malloc's heap"),
            SystemCall("mmap", SYS_mmap, .hasNoBits(2, PROT_EXEC), only: "not executable", because: "malloc"),
            SystemCall(
                "mprotect", SYS_mprotect, .hasNoBits(2, PROT_EXEC), only: "not executable", because: "malloc"),
            SystemCall("munmap", SYS_munmap, because: "malloc"),
            SystemCall("mremap", SYS_mremap, because: "realloc"),
            SystemCall("madvise", SYS_madvise, because: "malloc"),
            SystemCall("futex", SYS_futex, because: "locks of Swift's runtime"),
            SystemCall(
                "restart_syscall", SYS_restart_syscall, because: "resuming a wait after a stop signal"),
            SystemCall("rt_sigreturn", SYS_rt_sigreturn, because: "returning from a signal handler"),
            SystemCall("exit_group", SYS_exit_group, because: "process exit"),
        ]

    #if arch(x86_64)
        private static let oldWaiting = [
            SystemCall("poll", SYS_poll, because: "waiting for datagrams and commands")
        ]
    #else
        private static let oldWaiting: [SystemCall] = []
    #endif

    package static func confineDHTProcess() -> [SystemError] {
        confineProcess(keepingCapabilities: 0, allowing: rendezvousCalls)
    }
}
