// The system calls allowed in the state process. It opens no network socket, and can access only its root directory.

import CLinuxShims
import Glibc
import SystemIO
import Transport

extension Confinement {
    package static let stateCalls =
        SystemCalls.bareRuntime + SystemCalls.stateClients + SystemCalls.stateFiles

    package static func applyStateProcessSandbox() -> [SystemError] {
        confineProcess(keepingCapabilities: 0, allowing: stateCalls)
    }
}

extension SystemCalls {
    /// The additional system calls that the state store needs when it runs inside the sidecar. The sidecar's other lists cover
    /// the rest.
    static let state: [SystemCall] = [
        SystemCall(
            "pipe2", SYS_pipe2, because: "waking the state's thread, under a launcher of release 0.1.0")
    ]

    fileprivate static let stateClients: [SystemCall] =
        [
            SystemCall("epoll_create1", SYS_epoll_create1, because: "the state's loop"),
            SystemCall("epoll_ctl", SYS_epoll_ctl, because: "the state's loop"),
            SystemCall("epoll_pwait", SYS_epoll_pwait, because: "the state's loop"),
            SystemCall("ppoll", SYS_ppoll, because: "waiting for the sidecar"),
            SystemCall("pipe2", SYS_pipe2, because: "waking the state's thread"),
            SystemCall("accept4", SYS_accept4, because: "clients"),
            SystemCall("read", SYS_read, because: "clients, scripts"),
            SystemCall("write", SYS_write, because: "waking the state's thread; the text of a crash"),
            SystemCall("writev", SYS_writev, because: "the text of a crash"),
            SystemCall("sendto", SYS_sendto, because: "clients, scripts"),
            SystemCall("recvfrom", SYS_recvfrom, because: "scripts"),
            SystemCall("sendmsg", SYS_sendmsg, because: "the channel to the sidecar"),
            SystemCall("recvmsg", SYS_recvmsg, because: "the channel to the sidecar"),
            SystemCall("close", SYS_close, because: "descriptors"),
            SystemCall(
                "socketpair", SYS_socketpair, .is(0, AF_UNIX), .socketType(SOCK_STREAM), only: "unix streams",
                because: "the channel to scripts"),
            SystemCall(
                "fcntl", SYS_fcntl, .is(1, F_DUPFD_CLOEXEC), only: "F_DUPFD_CLOEXEC",
                because: "the channel to scripts"),
            SystemCall(
                "setsockopt", SYS_setsockopt, .is(1, Int32(IPPROTO_TCP)), .is(2, TCP_NODELAY),
                only: "TCP_NODELAY",
                because: "clients"),
            SystemCall(
                "setsockopt", SYS_setsockopt, .is(1, SOL_SOCKET), .is(2, SO_RCVTIMEO), only: "SO_RCVTIMEO",
                because: "scripts"),
            SystemCall(
                "setsockopt", SYS_setsockopt, .is(1, SOL_SOCKET), .is(2, SO_SNDTIMEO), only: "SO_SNDTIMEO",
                because: "scripts"),
        ] + oldStateCalls

    fileprivate static let stateFiles: [SystemCall] = [
        SystemCall("openat", SYS_openat, because: "log and snapshots"),
        SystemCall("newfstatat", SYS_newfstatat, because: "sizes of files"),
        SystemCall("fstat", SYS_fstat, because: "sizes of files"),
        SystemCall("faccessat", SYS_faccessat, because: "whether a file is there"),
        SystemCall("faccessat2", SYS_faccessat2, because: "whether a file is there"),
        SystemCall("getdents64", SYS_getdents64, because: "listing the directory"),
        SystemCall("fcntl", SYS_fcntl, .is(1, F_GETFL), only: "F_GETFL", because: "listing the directory"),
        SystemCall("fcntl", SYS_fcntl, .is(1, F_SETFD), only: "F_SETFD", because: "listing the directory"),
        SystemCall("pread64", SYS_pread64, because: "log and snapshots"),
        SystemCall("pwrite64", SYS_pwrite64, because: "log and snapshots"),
        SystemCall("fsync", SYS_fsync, because: "the directory's names must last"),
        SystemCall("fdatasync", SYS_fdatasync, because: "log and snapshots must last"),
        SystemCall("fallocate", SYS_fallocate, because: "room for the log"),
        SystemCall("fstatfs", SYS_fstatfs, because: "room for the log, on a file system without fallocate"),
        SystemCall("ftruncate", SYS_ftruncate, because: "giving room back"),
        SystemCall("renameat", SYS_renameat, because: "snapshots are replaced whole"),
        SystemCall("renameat2", SYS_renameat2, because: "snapshots are replaced whole"),
        SystemCall("unlinkat", SYS_unlinkat, because: "old segments of the log"),
    ]

    #if arch(x86_64)
        private static let oldStateCalls: [SystemCall] = [
            SystemCall("epoll_wait", SYS_epoll_wait, because: "the state's loop"),
            SystemCall("poll", SYS_poll, because: "waiting for the sidecar"),
        ]
    #else
        private static let oldStateCalls: [SystemCall] = []
    #endif
}
