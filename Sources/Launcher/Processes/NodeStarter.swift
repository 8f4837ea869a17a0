// Starts the host's mesh-node if it isn't running.
//
// Theory of operation
//
//   A launch checks for the node when it starts, and again while it waits for a new trust domain or for the issuer. After that
//   its sidecar reports when the node is missing (`needsNode`), even during startup, because a node may exit at any time. The
//   launcher doesn't wait for a node that the sidecar has requested; the sidecar retries until it responds. If several nodes
//   start concurrently, a lock lets only one survive.
//
//   All of a user's launches share the node, so it inherits little from the launch that started it: its environment is filtered
//   (`MeshProcessEnvironment`), and its limits, priority and CPU affinity are reset. Only root can raise some of these again, so
//   a later launch with better values replaces the node, a few times at most. A node run by a systemd unit isn't replaced,
//   because its successor would get the same limits.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

enum NodeStarter {
    /// Starts the node unless one is running.
    ///
    /// - Parameter mayReplace: whether to replace a running node that has lower resource limits. This is true only while a launch
    ///   is starting.
    static func ensureRunning(_ paths: MeshPaths, programs: ExecutableLocator, mayReplace: Bool = false)
        throws(LaunchFailure)
    {
        if let node = pidOfListeningProcess(socketPath: paths.topicsSocket) {
            guard mayReplace, couldImproveResourceLimits(ofNode: node), !SystemWideNode.isUsed(by: paths),
                !NodeSystemdUnit.isAvailable,
                recordReplacementIfUnderLimit(paths)
            else { return }
            stopNode(node, paths)
        }
        // Don't start the system-wide node, because systemd restarts it.
        if SystemWideNode.isUsed(by: paths) { return }
        try requireWritableDirectory(paths.state, description: "state", overrideVariable: "MESH_STATE_DIR")
        try requireWritableDirectory(
            paths.runtime, description: "runtime", overrideVariable: "MESH_RUNTIME_DIR")
        if NodeSystemdUnit.start() { return }
        let errorOutput = open(
            startupErrorFilePath(paths), O_WRONLY | O_CREAT | O_TRUNC | O_APPEND | O_CLOEXEC | O_NOFOLLOW,
            0o600)
        defer { if errorOutput >= 0 { close(errorOutput) } }
        try ProgramSpawner.startDetachedDaemon(
            arguments: [try programs.meshExecutablePath("mesh-node")],
            errorOutput: errorOutput < 0 ? nil : errorOutput,
            limits: wanted)
    }

    /// Starts the node daemon when a sidecar reports that none is running. Does nothing if the node's directory is a symlink, for
    /// example to the system-wide node or to root's node.
    ///
    /// - Parameter givesUp: if true, and the previous node left a startup error, throws that error instead of starting another node.
    static func startOnSidecarRequest(_ paths: MeshPaths, throwsLastError givesUp: Bool) throws(LaunchFailure)
    {
        var status = stat()
        guard lstat(paths.nodeDirectory, &status) != 0 || status.st_mode & S_IFMT == S_IFDIR else { return }
        if givesUp, let reason = lastStartupError(paths) { throw LaunchFailure(reason, fix: "") }
        try ensureRunning(paths, programs: try ExecutableLocator.forCurrentExecutable())
    }

    /// Restarts the node if it has exited. Call this from a loop that polls every 2 ms, and pass the attempt count. Most attempts
    /// skip the check.
    static func retryStartIfDue(_ attempt: Int, _ paths: MeshPaths) throws(LaunchFailure) {
        let interval = Int(Limits.nodeRequestDelay.milliseconds)
        guard attempt % interval == 0 else { return }
        if attempt / interval > Limits.nodeStartsMaximum, let why = lastStartupError(paths) {
            throw LaunchFailure(why, fix: "")
        }
        try ensureRunning(paths, programs: try ExecutableLocator.forCurrentExecutable())
    }

    /// Returns the last error that a node printed before its log was open, or nil if there is none or a node is running.
    static func lastStartupError(_ paths: MeshPaths) -> String? {
        guard pidOfListeningProcess(socketPath: paths.topicsSocket) == nil,
            let text = FileBytes.read(startupErrorFilePath(paths), limit: Limits.logLineBytesMaximum)
        else { return nil }
        let lines = String(decoding: text, as: UTF8.self).split(separator: "\n")
        return lines.last.map(String.init)
    }

    private static func startupErrorFilePath(_ paths: MeshPaths) -> String {
        paths.runtime + "/node.complaint"
    }

    /// Returns the PID of the process that listens on the socket at `path`. Returns 0 if the listener belongs to another user or
    /// its PID is unknown, and nil if connecting fails.
    static func pidOfListeningProcess(socketPath path: String) -> pid_t? {
        // EAGAIN means that a process is listening, but its backlog is full.
        guard let socket = Socket.makeConnected(to: path, isBlocking: false) else {
            return errno == EAGAIN ? 0 : nil
        }
        defer { close(socket) }
        guard let peer = Socket.peerCredentials(of: socket), peer.user == geteuid() else { return 0 }
        return peer.process
    }

    /// Throws if `directory` isn't writable. Without this check, the node might fail with no way to log the error.
    private static func requireWritableDirectory(
        _ directory: String, description what: String, overrideVariable variable: String
    ) throws(LaunchFailure) {
        guard access(directory, W_OK) != 0 else { return }
        throw LaunchFailure(
            "cannot write to the \(what) directory \(directory): \(errorText(errno))",
            fix: "make it writable, or set \(variable) to another directory")
    }
}

// MARK: - Limits and priority

extension NodeStarter {
    /// The desired resource limits and priority for a daemon that serves all launches.
    static let wanted = mesh_standing(
        open_files: UInt64(Limits.nodeOpenFiles), address_space: .max, data: .max, file_size: .max,
        processor_seconds: .max, processes: .max, nice: 0)

    /// Whether this process could give a node better limits or priority than the running one has.
    private static func couldImproveResourceLimits(ofNode node: pid_t) -> Bool {
        var own = mesh_standing()
        var its = mesh_standing()
        guard node > 1, mesh_read_standing(node, &its) == 0, mesh_read_standing(getpid(), &own) == 0 else {
            return false
        }
        let limits: [KeyPath<mesh_standing, UInt64>] = [
            \.open_files, \.address_space, \.data, \.file_size, \.processor_seconds, \.processes,
        ]
        return its.nice > max(own.nice, wanted.nice)
            || limits.contains { its[keyPath: $0] < min(own[keyPath: $0], wanted[keyPath: $0]) }
    }

    private static let replacementsMaximum: Int = 3
    private static let replacementPeriodSeconds: Int = 3_600

    /// Counts a node replacement by appending a byte to a file. The number of replacements is limited, because two launches could
    /// otherwise keep replacing the node if each has a different resource limit that is higher.
    ///
    /// - Returns: false if there have been too many recent replacements, or the count can't be updated.
    private static func recordReplacementIfUnderLimit(_ paths: MeshPaths) -> Bool {
        let file: Int32 = open(
            paths.runtime + "/node.replaced", O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard file >= 0 else { return false }
        defer { close(file) }
        var status = stat()
        guard flock(file, LOCK_EX) == 0, fstat(file, &status) == 0 else { return false }
        if time(nil) - status.st_mtim.tv_sec > replacementPeriodSeconds, ftruncate(file, 0) == 0 {
            status.st_size = 0
        }
        return status.st_size < replacementsMaximum && FileBytes.write([0], to: file)
    }

    /// Stops the node, as `mesh node stop` does. Running workloads are unaffected, and launches in progress use the next node.
    private static func stopNode(_ node: pid_t, _ paths: MeshPaths) {
        guard kill(node, SIGTERM) == 0 else { return }
        for _ in 0..<Limits.nodeEndMilliseconds
        where pidOfListeningProcess(socketPath: paths.topicsSocket) == node {
            usleep(1_000)
        }
    }
}
