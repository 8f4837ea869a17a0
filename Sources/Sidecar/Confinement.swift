// The capabilities and system calls that the sidecar keeps. It gives up the rest before it hears from anybody.

import CLinuxShims
import SystemIO
import Transport

extension Confinement {
    /// Without exec: the launcher starts the user-space stack.
    package static let sidecarCalls =
        SystemCalls.runtime + SystemCalls.eventLoop + SystemCalls.network + SystemCalls.files
        + SystemCalls.namespaces + SystemCalls.admin + SystemCalls.state

    /// Needed to enter the network namespaces M and W, and to make sockets there. The threads that enter drop the first
    /// capability afterwards; the rest of the process keeps only the last.
    private static let sidecarCapabilities: UInt64 =
        1 << UInt64(MESH_CAN_ADMINISTER) | 1 << UInt64(MESH_CAN_OPEN_RAW_SOCKETS) | lowPorts

    private static let lowPorts: UInt64 = 1 << UInt64(MESH_CAN_BIND_LOW_PORTS)

    package static func enterAsSidecar() -> [SystemError] {
        enter(keeping: sidecarCapabilities, sidecarCalls)
    }

    /// Called on a thread that stays in its namespace: it makes sockets, and the event loop binds them.
    static func stayInNamespace() {
        _ = mesh_keep_capabilities(1 << UInt64(MESH_CAN_OPEN_RAW_SOCKETS) | lowPorts)
    }

    /// Called on the event loop's thread once the namespace threads have started. Peers' ports below 1024 have listeners in M.
    static func stayOnHost() { _ = mesh_keep_capabilities(lowPorts) }
}
