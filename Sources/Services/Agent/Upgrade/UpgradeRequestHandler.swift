// Handles the requests that upgrade this host.
//
// An upgrade closes the connection that requested it, so a separate process in its own session does the work. That process holds
// a lock, and appends its progress reports to a file. A later connection resumes reading the reports from that file.

import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package struct UpgradeRequestHandler {
    package let paths: MeshPaths

    package init(paths: MeshPaths) {
        self.paths = paths
    }

    private var lockFile: String { paths.runtime + "/upgrade.lock" }
    private var reportsFile: String { paths.runtime + "/upgrade.reports" }

    package func handleRequest(
        _ request: UpgradeStepRequest, nextChunk pieces: () throws -> [UInt8], send: (JSON) throws -> Void
    )
        throws
    {
        switch request.step {
        case .plan:
            try send(
                try InstalledRelease(paths, for: request).upgradePlanJSON(waitSeconds: request.waitSeconds))
        case .receive:
            let lock = try acquireUpgradeLock()
            defer { close(lock) }
            try KeyFiles.makeDirectory(paths.nextReleaseDirectory)
            ReleaseFile.removeAll(in: paths.nextReleaseDirectory)
            for file in request.files {
                try file.writeTemporaryFile(
                    in: paths.nextReleaseDirectory, digest: request.digests[file], pieces)
                try file.moveIntoPlace(in: paths.nextReleaseDirectory)
            }
        case .start: try spawnUpgradeProcess(request)
        case .follow: try streamUpgradeProgress(request, send)
        }
    }

    private func acquireUpgradeLock() throws(CommandError) -> Int32 {
        try KeyFiles.makeDirectory(paths.runtime)
        let lock = try openForAppending(lockFile)
        // Retry briefly, because the previous upgrade may have only just reported its end and still hold the lock.
        for _ in 0..<200 {
            if flock(lock, LOCK_EX | LOCK_NB) == 0 { return lock }
            usleep(10_000)
        }
        close(lock)
        throw CommandError("another upgrade is in progress", fix: "try again when it finishes")
    }

    private func openForAppending(_ path: String) throws(CommandError) -> Int32 {
        let file = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard file >= 0 else {
            throw CommandError("cannot create \(path): \(errorText(errno))", fix: "check that directory")
        }
        return file
    }

    private func spawnUpgradeProcess(_ request: UpgradeStepRequest) throws {
        let lock = try acquireUpgradeLock()
        defer { close(lock) }
        unlink(reportsFile)
        let reports = try openForAppending(reportsFile)
        defer { close(reports) }
        let program = ReleaseFile.command.path(in: ProgramSearch.ownDirectory)
        var start = ChildProcess(
            [program, HostUpgradeExecutor.subcommand, request.json.description],
            descriptors: [
                .copy(lock, to: STDIN_FILENO), .copy(reports, to: STDOUT_FILENO), .null(STDERR_FILENO),
            ])
        start.group = .ownSession
        start.unblocksSignals = true
        setenv("MESH_RUNTIME_DIR", paths.runtime, 1)
        setenv("MESH_STATE_DIR", paths.state, 1)
        guard start.spawn() != nil else {
            throw CommandError(
                "cannot start \(program): \(errorText(errno))", fix: "check its permissions")
        }
    }

    private var isUnderWay: Bool {
        let lock = open(lockFile, O_RDONLY | O_CLOEXEC)
        defer { if lock >= 0 { close(lock) } }
        return lock >= 0 && flock(lock, LOCK_SH | LOCK_NB) != 0
    }

    /// Streams the upgrade's reports until the final one. `null` is sent as a keep-alive while the work continues.
    private func streamUpgradeProgress(_ request: UpgradeStepRequest, _ send: (JSON) throws -> Void) throws {
        var sent = request.skip
        var sentAt = MonotonicTime.millisecondsExcludingSuspend()
        while true {
            let isOver = !isUnderWay
            let reports = (FileBytes.read(reportsFile, limit: 16 << 20) ?? []).split(separator: 10)
                .compactMap { JSON(parsing: Array($0)) }.filter { $0["id"].text == request.id }
            for report in reports.dropFirst(sent) { try send(report) }
            sent = max(sent, reports.count)
            if reports.last?["end"].bool == true { return }
            guard !isOver else {
                return try send(
                    HostUpgradeExecutor.failureReport(
                        CommandError("the upgrade was interrupted", fix: "run this command again")))
            }
            if MonotonicTime.millisecondsExcludingSuspend() - sentAt > 1_000 {
                try send(.null)
                sentAt = MonotonicTime.millisecondsExcludingSuspend()
            }
            usleep(50_000)
        }
    }
}

extension HostQueryServer {
    /// Serves an upgrade request. The requesting host must be authorized to control all workloads, because new executables can do
    /// anything in this host's name.
    func serveUpgradeRequest(_ query: HostToHostQuery) throws {
        guard link.peer.operates.contains(.everything) else { throw unauthorizedError(of: "*/*") }
        try UpgradeRequestHandler(paths: paths).handleRequest(
            try UpgradeStepRequest(query.details), nextChunk: { try link.receiveBytesResponse(within: 60) },
            send: { try send($0.bytes) })
    }
}
