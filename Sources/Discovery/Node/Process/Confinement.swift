// The capabilities and system calls that the node and the issuer keep after setup. They are restricted before any client is served.

import CLinuxShims
import Glibc
import SystemIO
import Transport

extension Confinement {
    /// The system calls allowed to the node. They include exec, to start the issuer, the DHT process and the config compiler.
    /// Child processes inherit the filter, and so can't do more than the node.
    package static let nodeCalls =
        SystemCalls.runtime + SystemCalls.eventLoop + SystemCalls.network + SystemCalls.files
        + SystemCalls.processes + SystemCalls.programs + SystemCalls.relaying

    /// The system calls allowed to the issuer, which exclude networking and exec.
    package static let issuerCalls =
        SystemCalls.runtime + SystemCalls.eventLoop + SystemCalls.files + SystemCalls.processes

    /// The Linux capabilities that the certificate issuer keeps when it runs as root. They allow the issuer to inspect other
    /// users' processes that request a workload name.
    private static let issuerCapabilities: UInt64 =
        1 << UInt64(MESH_CAN_TRACE) | 1 << UInt64(MESH_CAN_READ_ALL)

    /// The node's capabilities. They include the issuer's, because a child can't have more than its parent.
    private static let nodeCapabilities = issuerCapabilities | 1 << UInt64(MESH_CAN_BIND_LOW_PORTS)

    package static func confineNodeProcess() -> [SystemError] {
        confineProcess(keepingCapabilities: nodeCapabilities, allowing: nodeCalls)
    }
    package static func confineIssuerProcess() -> [SystemError] {
        confineProcess(keepingCapabilities: issuerCapabilities, allowing: issuerCalls)
    }
}

extension SystemCalls {
    /// The system calls for waiting for process exits (`ProcessExitWatcher`).
    fileprivate static let processes: [SystemCall] = [
        SystemCall("pidfd_open", SYS_pidfd_open, because: "waiting for a launcher or sidecar to exit"),
        SystemCall("signalfd4", SYS_signalfd4, because: "reading signals"),
        SystemCall(
            "setpriority", SYS_setpriority, .is(0, 0), .is(1, 0), only: "the calling thread",
            because: "an event loop shuts down on a libdispatch thread, which sets its priority"),
    ]

    /// The system calls for relaying connections between other hosts (`SocketSplicer`).
    fileprivate static let relaying: [SystemCall] = [
        SystemCall("splice", SYS_splice, because: "relaying connections without reading their data")
    ]

    /// The system calls for starting a child program (`NodeSubprocess`, `NodeConfigurationFile`), and those that the child needs before
    /// it installs its own filter.
    fileprivate static let programs: [SystemCall] =
        [
            SystemCall(
                "clone", SYS_clone, .hasAllBits(0, 0x0000_4100), .hasNoBits(0, 0x7E02_0000),
                only: "posix_spawn",
                because: "issuer, config compiler"),
            SystemCall("execve", SYS_execve, because: "issuer, config compiler"),
            SystemCall("wait4", SYS_wait4, because: "reaping child processes"),
            SystemCall(
                "close_range", SYS_close_range, because: "descriptors that children must not inherit"),
            SystemCall(
                "kill", SYS_kill, .is(0, getpid()), only: "itself",
                because: "reloading on request"),
            SystemCall("pipe2", SYS_pipe2, because: "output of child processes"),
            SystemCall("set_tid_address", SYS_set_tid_address, because: "program startup"),
            SystemCall(
                "prctl", SYS_prctl, .is(0, 1), only: "PR_SET_PDEATHSIG",
                because: "the issuer exits with its node"),
            SystemCall(
                "prctl", SYS_prctl, .is(0, 4), .is(1, 0), only: "PR_SET_DUMPABLE to 0",
                because: "the issuer drops its privileges"),
            SystemCall(
                "prctl", SYS_prctl, .is(0, 38), only: "PR_SET_NO_NEW_PRIVS",
                because: "the issuer drops its privileges"),
            SystemCall(
                "prctl", SYS_prctl, .is(0, 24), only: "PR_CAPBSET_DROP",
                because: "the issuer drops its privileges"),
            SystemCall(
                "prctl", SYS_prctl, .is(0, 47), .is(1, 4), only: "PR_CAP_AMBIENT_CLEAR_ALL",
                because: "the issuer drops its privileges"),
            SystemCall("capget", SYS_capget, because: "the issuer drops its privileges"),
            SystemCall("capset", SYS_capset, because: "the issuer drops its privileges"),
            SystemCall("seccomp", SYS_seccomp, because: "the issuer drops its privileges"),
        ] + oldPrograms

    #if arch(x86_64)
        private static let oldPrograms: [SystemCall] = [
            SystemCall("arch_prctl", SYS_arch_prctl, because: "program startup"),
            SystemCall("pipe", SYS_pipe, because: "output of child processes"),
        ]
    #else
        private static let oldPrograms: [SystemCall] = []
    #endif
}
