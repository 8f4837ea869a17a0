import CLinuxShims
import Logging
import SystemIO
import Transport
import Workloads

/// Sends messages to mesh-launch, and tracks the protocol level that it supports.
final class LauncherLink {
    /// `LaunchProtocolLevel`; 0 for a launcher that hasn't said it.
    private(set) var launcherSpeech: UInt64 = 0
    private let logger: Logger

    init(logger: Logger) { self.logger = logger }

    /// The process that made the launcher's socket. Unlike the parent's pid, it stays the launcher's after that has ended. 0 if
    /// unknown.
    static var launcherProcessID: Int32 {
        Socket.peer(of: Sidecar.launcherSocket)?.process ?? 0
    }

    func tellLauncher(_ message: SidecarMessage, _ descriptors: [Int32] = []) {
        let bytes = message.encoded()
        if mesh_send(Sidecar.launcherSocket, bytes, bytes.count, descriptors, descriptors.count) < 0 {
            logger.error("\(SystemError("message to mesh-launch"))")
        }
    }

    func setProtocolLevel(_ version: UInt64) { launcherSpeech = version }
}
