// The node's runtime directory, its lock and its listening sockets.

import Glibc
import Primitives
import SystemIO
import Workloads

/// The directory whose lock makes this process its user's only node. The process holds the lock as long as it lives.
struct RuntimeDirectory {
    let paths: MeshPaths
    private var lock: Int32 = -1
    /// Root's node also serves the sidecars of other users; who they are, the kernel says.
    var isSystem: Bool { geteuid() == 0 || isShared }
    /// The node of all users, which its unit starts as a user of its own. It stays, whoever needs it.
    var isShared: Bool { geteuid() != 0 && paths.runtime == MeshPaths.systemRuntime }

    init(paths: MeshPaths) { self.paths = paths }

    enum Outcome {
        case claimed(RuntimeDirectory)
        /// Another node lives and answers, or the node of all users has this directory.
        case alreadyRunning
    }

    /// Makes the directories and takes the lock. A node that holds it but doesn't answer is about to end;
    /// that is waited for, so that whoever started this one finds a node.
    static func claim(_ paths: MeshPaths) throws(FileError) -> Outcome {
        var directory = RuntimeDirectory(paths: paths)
        // A shared node owns only its subdirectory of the runtime directory.
        if !directory.isShared {
            // A launch may have asked for this node just before mesh-system.service took the directory over.
            if SharedDirectory.isReached(MeshPaths.systemNodeDirectory, by: paths.nodeDirectory) {
                return .alreadyRunning
            }
            try Directory.makePrivate(paths.runtime, mode: directory.isSystem ? 0o755 : 0o700)
        }
        try Directory.makePrivate(paths.nodeDirectory, mode: directory.isSystem ? 0o711 : 0o700)
        let lock = open(paths.nodeLock, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard lock >= 0 else { throw FileError(paths.nodeLock, call: "open") }
        directory.lock = lock
        // The descriptor is kept open, and so the lock held, until the process ends.
        for _ in 0..<claimAttemptsMaximum {
            if flock(lock, LOCK_EX | LOCK_NB) == 0 { return .claimed(directory) }
            guard errno == EWOULDBLOCK || errno == EINTR else {
                throw FileError(paths.nodeLock, call: "flock")
            }
            if answers(paths.topicsSocket) { return .alreadyRunning }
            usleep(claimIntervalMicroseconds)
        }
        throw FileError(
            paths.nodeLock, "held by a node that is not responding on \(paths.topicsSocket)",
            fix: "stop that process (`mesh node stop`, or kill it)")
    }

    /// Whether the lock is still this node's. Otherwise the directory was removed, and may be another node's by now.
    var holdsLock: Bool { FileBytes.isSameFile(lock, as: paths.nodeLock) }

    var isComplete: Bool {
        holdsLock && access(paths.topicsSocket, F_OK) == 0 && access(paths.issuerSocket, F_OK) == 0
    }

    /// Binds a socket in place of what an earlier node left, and listens.
    func listen(at path: String) throws(FileError) -> Int32 {
        guard let listener = Socket.make(AF_UNIX, isBlocking: false) else {
            throw FileError(path, call: "socket")
        }
        unlink(path)
        // bind(2) gives the name the mode of the socket itself, less the umask: nobody can connect between
        // bind and a later chmod who may not afterwards.
        guard fchmod(listener, isSystem ? 0o666 : 0o600) == 0 else {
            throw FileError(path, call: "fchmod")
        }
        guard Socket.bind(listener, to: path) == 0 else { throw FileError(path, call: "bind") }
        // The umask may have taken what other users' sidecars need.
        if isSystem, chmod(path, 0o666) != 0 { throw FileError(path, call: "chmod") }
        guard Socket.listen(listener, backlog: listenBacklog) == 0 else {
            throw FileError(path, call: "listen")
        }
        return listener
    }

    /// Takes the sockets' names away, unless somebody has connected in the meantime. Whoever finds no
    /// socket afterwards starts a node of their own; nobody is left in a queue that nobody serves.
    ///
    /// - Returns: false where a connection waits, and the names are back then; always of a shared node.
    func retire(listeners: [(path: String, descriptor: Int32)]) -> Bool {
        guard !isShared else { return false }
        for (path, _) in listeners { rename(path, path + ".retired") }
        let isAwaited = listeners.contains { Poll.hasInput($0.descriptor) }
        for (path, _) in listeners {
            if isAwaited { rename(path + ".retired", path) } else { unlink(path + ".retired") }
        }
        return !isAwaited
    }

    /// Whether somebody accepts connections at `path`.
    private static func answers(_ path: String) -> Bool {
        guard let probe = Socket.connected(to: path, isBlocking: false) else { return false }
        close(probe)
        return true
    }
}

/// 2 s for a node that is about to end.
private let claimAttemptsMaximum = 400
private let claimIntervalMicroseconds: UInt32 = 5000
private let listenBacklog: Int32 = 1024
