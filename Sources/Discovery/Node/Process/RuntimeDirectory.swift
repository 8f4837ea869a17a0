// The node's runtime directory, its lock and its listening sockets.

import Glibc
import Primitives
import SystemIO
import Workloads

/// The runtime directory, whose lock makes this process the only node that serves the directory. The lock is held until the
/// process exits.
struct RuntimeDirectory {
    let paths: MeshPaths
    private var lock: Int32 = -1
    /// Whether this node also serves the sidecars of other users, whom the kernel identifies. True for root's node and for a
    /// shared node.
    var isSystem: Bool { geteuid() == 0 || isShared }
    /// Whether this is the shared node for all users, which its systemd unit runs as a dedicated user. It doesn't exit when idle.
    var isShared: Bool { geteuid() != 0 && paths.runtime == MeshPaths.systemRuntime }

    init(paths: MeshPaths) { self.paths = paths }

    enum LockOutcome {
        case claimed(RuntimeDirectory)
        /// Another node is running and responding, or the shared node owns this directory.
        case alreadyRunning
    }

    /// Creates the directories and takes the lock. A node that holds the lock but accepts no connections is starting or exiting,
    /// so this waits up to 2 seconds for it, and then throws.
    static func createDirectoriesAndTakeLock(_ paths: MeshPaths) throws(FileError) -> LockOutcome {
        var directory = RuntimeDirectory(paths: paths)
        // Skip this for the node that serves all users, because that node owns only its subdirectory of the runtime directory.
        if !directory.isShared {
            // Don't start if the node for all users (mesh-system.service) now owns the directory. A launcher may have asked for
            // this process just before that service took over.
            if DirectoryOwnership.isNonRootOwnedDirectory(
                MeshPaths.systemNodeDirectory, sameAs: paths.nodeDirectory)
            {
                return .alreadyRunning
            }
            try Directory.makePrivate(paths.runtime, mode: directory.isSystem ? 0o755 : 0o700)
        }
        try Directory.makePrivate(paths.nodeDirectory, mode: directory.isSystem ? 0o711 : 0o700)
        let lock = open(paths.nodeLock, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard lock >= 0 else { throw FileError(paths.nodeLock, call: "open") }
        directory.lock = lock
        // The descriptor stays open, and so the lock stays held, until the process exits.
        for _ in 0..<claimAttemptsMaximum {
            if flock(lock, LOCK_EX | LOCK_NB) == 0 { return .claimed(directory) }
            guard errno == EWOULDBLOCK || errno == EINTR else {
                throw FileError(paths.nodeLock, call: "flock")
            }
            if acceptsConnections(paths.topicsSocket) { return .alreadyRunning }
            usleep(claimIntervalMicroseconds)
        }
        throw FileError(
            paths.nodeLock, "held by a node that is not responding on \(paths.topicsSocket)",
            fix: "stop that process (`mesh node stop`, or kill it)")
    }

    /// Whether the lock file is still the one that this node locked. If not, the directory was removed and may now belong to
    /// another node.
    var holdsLock: Bool { FileBytes.isSameFile(lock, as: paths.nodeLock) }

    var hasAllFiles: Bool {
        holdsLock && access(paths.topicsSocket, F_OK) == 0 && access(paths.issuerSocket, F_OK) == 0
    }

    /// Binds a listening socket at `path`, replacing any socket that an earlier node left there.
    func listen(at path: String) throws(FileError) -> Int32 {
        guard let listener = Socket.make(AF_UNIX, isBlocking: false) else {
            throw FileError(path, call: "socket")
        }
        unlink(path)
        // Set the mode before binding. bind(2) copies it, minus the umask, to the socket file, so there is no window in which
        // unauthorized users can connect.
        guard fchmod(listener, isSystem ? 0o666 : 0o600) == 0 else {
            throw FileError(path, call: "fchmod")
        }
        guard Socket.bind(listener, to: path) == 0 else { throw FileError(path, call: "bind") }
        // Set the mode again, because the umask may have removed permissions that other users' sidecars need.
        if isSystem, chmod(path, 0o666) != 0 { throw FileError(path, call: "chmod") }
        guard Socket.listen(listener, backlog: listenBacklog) == 0 else {
            throw FileError(path, call: "listen")
        }
        return listener
    }

    /// Removes the socket files before an idle exit, unless a client has connected in the meantime. A later client finds no
    /// socket and starts a new node, instead of waiting in a backlog that nobody serves.
    ///
    /// - Returns: false if a connection is waiting, in which case the files are restored. Always false for a shared node.
    func removeSocketsIfIdle(listeners: [(path: String, descriptor: Int32)]) -> Bool {
        guard !isShared else { return false }
        for (path, _) in listeners { rename(path, path + ".retired") }
        let isAwaited = listeners.contains { Poll.hasInput($0.descriptor) }
        for (path, _) in listeners {
            if isAwaited { rename(path + ".retired", path) } else { unlink(path + ".retired") }
        }
        return !isAwaited
    }

    /// Returns whether a process accepts connections at `path`.
    private static func acceptsConnections(_ path: String) -> Bool {
        guard let probe = Socket.makeConnected(to: path, isBlocking: false) else { return false }
        close(probe)
        return true
    }
}

/// The number of attempts to take the lock. With the interval below, this gives an exiting node 2 seconds.
private let claimAttemptsMaximum = 400
private let claimIntervalMicroseconds: UInt32 = 5000
private let listenBacklog: Int32 = 1024
