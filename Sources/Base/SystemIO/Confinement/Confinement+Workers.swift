// The sandboxes of the small worker processes of `mesh` and `mesh-runner` that parse untrusted input.

import CLinuxShims
import Glibc

extension Confinement {
    /// The system calls allowed for a process that only computes and uses sockets that it already has.
    package static let parserCalls: [SystemCall] = SystemCalls.singleThread + SystemCalls.openSockets

    /// The system calls allowed for `mesh volume-files`, which may access files of any owner, but not create sockets, run
    /// programs or mount.
    package static let volumeFilesCalls: [SystemCall] =
        SystemCalls.runtime + SystemCalls.openSockets + SystemCalls.files + SystemCalls.volumeTrees

    /// CAP_CHOWN, CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH, CAP_FOWNER, CAP_FSETID, and CAP_SETFCAP.
    private static let fileCapabilities: UInt64 = 0b1_1111 | 1 << 31

    package static func confineParserProcess() -> [SystemError] {
        confineProcess(keepingCapabilities: 0, allowing: parserCalls)
    }

    package static func confineVolumeFilesProcess() -> [SystemError] {
        confineProcess(keepingCapabilities: fileCapabilities, allowing: volumeFilesCalls)
    }

    /// Writes the confinement steps that failed to standard error, for a process that logs there.
    package static func logFailures(_ failures: [SystemError]) {
        for failure in failures {
            let line: String = "mesh: this process isn't fully confined: \(failure); see mesh check\n"
            _ = write(STDERR_FILENO, line, line.utf8.count)
        }
    }
}

extension SystemCalls {
    fileprivate static let openSockets: [SystemCall] =
        [
            SystemCall("read", SYS_read, because: "its open descriptors"),
            SystemCall("write", SYS_write, because: "its open descriptors"),
            SystemCall("writev", SYS_writev, because: "crash messages"),
            SystemCall("recvfrom", SYS_recvfrom, because: "its open sockets"),
            SystemCall("sendto", SYS_sendto, because: "its open sockets"),
            SystemCall("ppoll", SYS_ppoll, because: "waiting for open descriptors"),
            SystemCall("close", SYS_close, because: "descriptors"),
        ] + oldOpenSockets

    fileprivate static let volumeTrees: [SystemCall] =
        [
            SystemCall("fcntl", SYS_fcntl, because: "listing an open directory"),
            SystemCall("getcwd", SYS_getcwd, because: "the real path of a volume"),
            SystemCall("recvmsg", SYS_recvmsg, because: "each snapshot's stream and lock"),
            SystemCall(
                "inotify_init1", SYS_inotify_init1, because: "watching a volume with many files for changes"),
            SystemCall("inotify_add_watch", SYS_inotify_add_watch, because: "watching a volume's directory"),
            SystemCall(
                "inotify_rm_watch", SYS_inotify_rm_watch,
                because: "a directory that was moved out of a volume"),
            SystemCall(
                "ioctl", SYS_ioctl, .is(1, 0x4004_9409), only: "FICLONE",
                because: "cloning a large file during a pause"),
            SystemCall("flistxattr", SYS_flistxattr, because: "a snapshot has extended attributes"),
            SystemCall("fgetxattr", SYS_fgetxattr, because: "a snapshot has extended attributes"),
            SystemCall("lsetxattr", SYS_lsetxattr, because: "unpacking: extended attributes"),
            SystemCall("linkat", SYS_linkat, because: "unpacking: files"),
            SystemCall("symlinkat", SYS_symlinkat, because: "unpacking: links"),
            SystemCall(
                "mknodat", SYS_mknodat, .hasAllBits(2, Int32(S_IFIFO)), only: "named pipes",
                because: "unpacking"),
            SystemCall("fchownat", SYS_fchownat, because: "unpacking: owners"),
            SystemCall("utimensat", SYS_utimensat, because: "unpacking: times"),
        ] + oldVolumeTrees

    #if arch(x86_64)
        private static let oldOpenSockets: [SystemCall] = [
            SystemCall("poll", SYS_poll, because: "waiting for open descriptors")
        ]
        private static let oldVolumeTrees: [SystemCall] = [
            SystemCall("link", SYS_link, because: "unpacking: files"),
            SystemCall("symlink", SYS_symlink, because: "unpacking: links"),
            SystemCall(
                "mknod", SYS_mknod, .hasAllBits(1, Int32(S_IFIFO)), only: "named pipes", because: "unpacking"),
            SystemCall("lchown", SYS_lchown, because: "unpacking: owners"),
        ]
    #else
        private static let oldOpenSockets: [SystemCall] = []
        private static let oldVolumeTrees: [SystemCall] = []
    #endif
}
