// The host's mesh-node, started where it doesn't run.
//
// Theory of operation
//
//   A launch looks for it once, and its sidecar says from then on when it finds none (`needsNode`), also while
//   the launch is still under way: a node may end at any moment. Nobody waits for one that was started; the
//   sidecar tries again until it answers. Several that are started at once become one, by their lock.
//
//   All launches of a user share it, so it gets nothing of the one that started it: neither its variables (OwnEnvironment) nor
//   its limits, priority and processors. Some of those only root could raise again; a later launch that has better ones replaces
//   the node, a few times at most. A unit's node is left alone, since the next one would get the same limits.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

enum NodeStart {
    /// - Parameter mayReplace: whether a running node with lower limits is ended. Only the start of a launch asks for that.
    static func ensure(_ paths: MeshPaths, programs: Programs, mayReplace: Bool = false) throws(LaunchFailure)
    {
        if let node = answering(paths.topicsSocket) {
            guard mayReplace, isPoor(node), !SystemNode.serves(paths), !NodeStartUnit.isAvailable,
                countReplacement(paths)
            else { return }
            end(node, paths)
        }
        // The node that all users share is started again by its unit.
        if SystemNode.serves(paths) { return }
        try refuseReadOnly(paths.state, "state", "MESH_STATE_DIR")
        try refuseReadOnly(paths.runtime, "runtime", "MESH_RUNTIME_DIR")
        if NodeStartUnit.start() { return }
        let errorOutput = open(
            errorFile(paths), O_WRONLY | O_CREAT | O_TRUNC | O_APPEND | O_CLOEXEC | O_NOFOLLOW, 0o600)
        defer { if errorOutput >= 0 { close(errorOutput) } }
        try Spawn.detach(
            [try programs.own("mesh-node")], errorOutput: errorOutput < 0 ? nil : errorOutput,
            standing: wanted)
    }

    /// Starts the node for a sidecar that finds none. Does nothing for the system node, which only root can start.
    ///
    /// - Parameter givesUp: whether to report the last node's error instead of retrying.
    static func onRequest(_ paths: MeshPaths, givesUp: Bool) throws(LaunchFailure) {
        var status = stat()
        guard lstat(paths.nodeDirectory, &status) != 0 || status.st_mode & S_IFMT == S_IFDIR else { return }
        if givesUp, let reason = lastError(paths) { throw LaunchFailure(reason, fix: "") }
        try ensure(paths, programs: try Programs.beside())
    }

    /// For a caller that polls every two milliseconds: a node that has ended meanwhile is started again, now and then.
    static func again(_ attempt: Int, _ paths: MeshPaths) throws(LaunchFailure) {
        let interval = Int(Limits.nodeRequestDelay.milliseconds)
        guard attempt % interval == 0 else { return }
        if attempt / interval > Limits.nodeStartsMaximum, let why = lastError(paths) {
            throw LaunchFailure(why, fix: "")
        }
        try ensure(paths, programs: try Programs.beside())
    }

    /// Why the last node that a launch started can't serve, as it said before it had a log.
    static func lastError(_ paths: MeshPaths) -> String? {
        guard answering(paths.topicsSocket) == nil,
            let text = FileBytes.read(errorFile(paths), limit: Limits.logLineBytesMaximum)
        else { return nil }
        let lines = String(decoding: text, as: UTF8.self).split(separator: "\n")
        return lines.last.map(String.init)
    }

    private static func errorFile(_ paths: MeshPaths) -> String { paths.runtime + "/node.complaint" }

    /// The process that listens there; 0 where it can't be said. Nil where nobody does.
    static func answering(_ path: String) -> pid_t? {
        // EAGAIN: it listens, and its queue is full.
        guard let socket = Socket.connected(to: path, isBlocking: false) else {
            return errno == EAGAIN ? 0 : nil
        }
        defer { close(socket) }
        guard let peer = Socket.peer(of: socket), peer.user == geteuid() else { return 0 }
        return peer.process
    }

    /// Otherwise only the node would notice a read-only disk, and it couldn't write its log.
    private static func refuseReadOnly(
        _ directory: String, _ what: String, _ variable: String
    ) throws(LaunchFailure) {
        guard access(directory, W_OK) != 0 else { return }
        throw LaunchFailure(
            "cannot write to the \(what) directory \(directory): \(errorText(errno))",
            fix: "make it writable, or set \(variable) to another directory")
    }
}

// MARK: - Limits and priority

extension NodeStart {
    /// The limits and priority for a process that serves all launches.
    static let wanted = mesh_standing(
        open_files: UInt64(Limits.nodeOpenFiles), address_space: .max, data: .max, file_size: .max,
        processor_seconds: .max, processes: .max, nice: 0)

    /// Whether this process could give a node better limits or priority than the running one has.
    private static func isPoor(_ node: pid_t) -> Bool {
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

    /// Counts a replacement by one byte in a file. Launches whose limits differ in both directions would otherwise take turns.
    ///
    /// - Returns: false if too many have happened without a quiet period, or can't be counted.
    private static func countReplacement(_ paths: MeshPaths) -> Bool {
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

    /// As `mesh node stop` does. Workloads that run don't notice, and launches under way find the next one.
    private static func end(_ node: pid_t, _ paths: MeshPaths) {
        guard kill(node, SIGTERM) == 0 else { return }
        for _ in 0..<Limits.nodeEndMilliseconds where answering(paths.topicsSocket) == node { usleep(1_000) }
    }
}
