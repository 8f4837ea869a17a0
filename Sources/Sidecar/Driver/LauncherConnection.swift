import CLinuxShims
import Logging
import SystemIO
import Transport
import Workloads

/// Sends messages to mesh-launch, and tracks which version (level) of the launch protocol the launcher supports.
final class LauncherConnection {
    /// The launcher's `LaunchProtocolVersion`, or 0 if it hasn't reported one.
    private(set) var protocolLevel: UInt64 = 0
    private let logger: Logger

    init(logger: Logger) { self.logger = logger }

    /// The PID of the process that created the launcher's socket, or 0 if unknown. Unlike the parent PID, it doesn't change when
    /// the launcher exits.
    static var processID: Int32 {
        Socket.peerCredentials(of: Sidecar.launcherSocket)?.process ?? 0
    }

    func send(_ message: SidecarMessage, _ descriptors: [Int32] = []) {
        let bytes = message.encoded()
        if mesh_send(Sidecar.launcherSocket, bytes, bytes.count, descriptors, descriptors.count) < 0 {
            logger.error("\(SystemError("message to mesh-launch"))")
        }
    }

    func recordLauncherProtocolLevel(_ version: UInt64) { protocolLevel = version }
}
