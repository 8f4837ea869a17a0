// The child that alone reads the issuer key: started with the node, started again when it dies.

import CLinuxShims
import Glibc
import SystemIO
import Transport

/// Starts `mesh-node issuer`. The child finds its listening socket as descriptor 3, and writes its log to
/// standard error, a pipe whose lines the node puts into its own log. The listening socket outlives a
/// child: those who connect while none runs are served by the next.
struct IssuerProcess {
    /// The exit code of an issuer that is to be started again only when a client connects.
    static let idleExitCode: Int32 = 75
    static let listenerDescriptor: Int32 = NodePart.firstDescriptor

    private let listener: Int32
    private let logPipe: Int32
    private(set) var token: ProcessWatch.Token?
    private var processID: pid_t = 0
    /// Identifies the watch on the listener while no issuer runs.
    private(set) var clientToken: ProcessWatch.Token?

    /// - Parameters:
    ///   - listener: the bound socket, close-on-exec.
    ///   - logPipe: where the child writes lines.
    init(listener: Int32, logPipe: Int32) {
        self.listener = listener
        self.logPipe = logPipe
    }

    mutating func start(_ watch: ProcessWatch) throws(FileError) {
        do {
            processID = try NodePart.start("issuer", handing: [listener], log: logPipe)
        } catch {
            throw FileError("/proc/self/exe", call: error.stage, error.code)
        }
        let pidfd = mesh_pidfd_open(processID)
        guard pidfd >= 0, let token = watch.watch(pidfd: pidfd) else {
            throw FileError("issuer process \(processID)", call: "pidfd_open")
        }
        self.token = token
        clientToken = nil
    }

    static func wasIdle(waitStatus: Int32) -> Bool { waitStatus == idleExitCode << 8 }

    /// - Returns: whether the watch will report the next client.
    mutating func awaitClient(_ watch: ProcessWatch) -> Bool {
        // A listener becomes readable like a pidfd. The watch closes its descriptor, so it gets a copy.
        clientToken = watch.watch(pidfd: fcntl(listener, F_DUPFD_CLOEXEC, 0))
        return clientToken != nil
    }

    /// Takes the ended child's status.
    mutating func reap() -> Int32 {
        let status: Int32 = ChildProcess.wait(for: processID)
        processID = 0
        token = nil
        return status
    }

    func stop() {
        if processID > 0 { kill(processID, SIGTERM) }
    }
}
