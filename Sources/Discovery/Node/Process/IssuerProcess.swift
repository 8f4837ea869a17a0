// The issuer child process, which reads the issuer key so that the node needn't. The issuer is started with the node, and
// restarted if it dies.

import CLinuxShims
import Glibc
import SystemIO
import Transport

/// Starts `mesh-node issuer`. The child inherits its listening socket as descriptor 3. The child's standard error is a pipe that
/// the node copies into its own log. The socket outlives the child, so a client that connects while no issuer is running is
/// served by the next issuer.
struct IssuerProcess {
    /// The exit code of an issuer that is to be started again only when a client connects.
    static let idleExitCode: Int32 = 75
    static let listenerDescriptor: Int32 = NodeSubprocess.firstDescriptor

    private let listener: Int32
    private let logPipe: Int32
    private(set) var token: ProcessExitWatcher.Token?
    private var processID: pid_t = 0
    /// While no issuer process is running, the node watches the listening socket for a client. This token identifies that watch.
    private(set) var clientToken: ProcessExitWatcher.Token?

    /// Creates the handle without starting the process.
    ///
    /// - Parameters:
    ///   - listener: the bound socket, with close-on-exec set.
    ///   - logPipe: the pipe to which the child writes its log.
    init(listener: Int32, logPipe: Int32) {
        self.listener = listener
        self.logPipe = logPipe
    }

    mutating func start(_ watch: ProcessExitWatcher) throws(FileError) {
        do {
            processID = try NodeSubprocess.start(
                "issuer", passingDescriptors: [listener], standardError: logPipe)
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

    static func exitedBecauseIdle(waitStatus: Int32) -> Bool { waitStatus == idleExitCode << 8 }

    /// Watches the listener for the next client while no issuer is running. Returns false if the watch couldn't be set up.
    mutating func watchForNextClient(using watch: ProcessExitWatcher) -> Bool {
        // The exit watcher can watch the listening socket in place of a pidfd, because both signal by becoming readable. Pass a
        // duplicate, because the watcher closes the descriptor that it is given.
        clientToken = watch.watch(pidfd: fcntl(listener, F_DUPFD_CLOEXEC, 0))
        return clientToken != nil
    }

    /// Reaps the exited child and returns its wait status.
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
