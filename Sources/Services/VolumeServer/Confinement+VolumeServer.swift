// The sandbox of `mesh volume-server`, which the server enters after it has mounted its file system.

import CLinuxShims
import SystemIO

extension Confinement {
    /// The system calls of `mesh volume-files`, and those that serve launches and the remaining file operations.
    package static let volumeServerCalls: [SystemCall] =
        volumeFilesCalls + [
            SystemCall("accept4", SYS_accept4, because: "launches"),
            SystemCall("getsockopt", SYS_getsockopt, because: "a launch's credentials"),
            SystemCall("sendmsg", SYS_sendmsg, because: "passing namespaces to a launch"),
            SystemCall("shutdown", SYS_shutdown, because: "ending the connection of a copy's journal"),
            SystemCall("setfsuid", SYS_setfsuid, because: "creating files as the calling program"),
            SystemCall("setfsgid", SYS_setfsgid, because: "creating files as the calling program"),
            SystemCall("mknodat", SYS_mknodat, because: "programs' named pipes and sockets"),
            SystemCall("truncate", SYS_truncate, because: "programs' files"),
            SystemCall("getxattr", SYS_getxattr, because: "programs' extended attributes"),
            SystemCall("listxattr", SYS_listxattr, because: "programs' extended attributes"),
            SystemCall("setxattr", SYS_setxattr, because: "programs' extended attributes"),
            SystemCall("removexattr", SYS_removexattr, because: "programs' extended attributes"),
        ]

    /// CAP_CHOWN, CAP_DAC_OVERRIDE, CAP_FOWNER, CAP_FSETID, CAP_SETGID, CAP_SETUID, and CAP_SETFCAP.
    private static let volumeServerCapabilities: UInt64 = 0b1101_1011 | 1 << 31

    package static func confineVolumeServerProcess() -> [SystemError] {
        confineProcess(keepingCapabilities: volumeServerCapabilities, allowing: volumeServerCalls)
    }
}
