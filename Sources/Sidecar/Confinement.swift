// The capabilities and system calls that the sidecar keeps. It drops all others before it receives any input.

import CLinuxShims
import SystemIO
import Transport

extension Confinement {
    /// The system calls that the sidecar may use. They exclude exec, because the launcher starts the user-space network stack.
    package static let sidecarCalls =
        SystemCalls.runtime + SystemCalls.eventLoop + SystemCalls.network + SystemCalls.files
        + SystemCalls.namespaces + SystemCalls.admin + SystemCalls.state

    /// The capabilities needed to enter the two network namespaces and create sockets there. Threads drop some of them later: see
    /// `restrictNamespaceThread` and `restrictEventLoopThread`.
    private static let sidecarCapabilities: UInt64 =
        1 << UInt64(MESH_CAN_ADMINISTER) | 1 << UInt64(MESH_CAN_OPEN_RAW_SOCKETS) | lowPorts

    private static let lowPorts: UInt64 = 1 << UInt64(MESH_CAN_BIND_LOW_PORTS)

    package static func applySidecarSandbox() -> [SystemError] {
        confineProcess(keepingCapabilities: sidecarCapabilities, allowing: sidecarCalls)
    }

    /// Drops the calling thread's capability to switch namespaces. Call this on a thread that stays in its network namespace to
    /// create sockets. The event loop binds those sockets.
    static func restrictNamespaceThread() {
        _ = mesh_keep_capabilities(1 << UInt64(MESH_CAN_OPEN_RAW_SOCKETS) | lowPorts)
    }

    /// Drops all capabilities except binding ports below 1024, because the sidecar listens on the same ports as its peers. Call
    /// this on the event loop's thread after the namespace threads have started.
    static func restrictEventLoopThread() { _ = mesh_keep_capabilities(lowPorts) }
}
