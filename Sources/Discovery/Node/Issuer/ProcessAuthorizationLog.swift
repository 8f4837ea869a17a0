// The on-disk log of which workload names each process holds, or has allowed a user to use. `SavedProcessAuthorizations` defines
// the format.

import Glibc
import Identity
import Primitives
import SystemIO

/// An append-only log of the rights that the issuer has granted. Only one issuer writes it at a time.
struct ProcessAuthorizationLog {
    private let path: String
    private var descriptor: Int32 = -1
    private var byteCount = 0
    /// The workload name authorizations that are already in the log, keyed by PID.
    private var known: [Int32: SavedProcessAuthorizations] = [:]

    /// The size in bytes at which the log is compacted by rewriting it.
    private static let compactionBytes = 1 << 20

    init(path: String) { self.path = path }

    /// Whether the last write succeeded.
    var isUpToDate: Bool { descriptor >= 0 }

    /// Returns the processes' workload name authorizations, as the certificate issuer saved them before it restarted. If they
    /// can't be read, logs the error and returns an empty array.
    func read() -> [SavedProcessAuthorizations] {
        do {
            guard
                let bytes = try FileBytes.readPrivate(path, limit: Limits.issuerRightsBytesMaximum)
            else { return [] }
            let (rights, isTorn) = try SavedProcessAuthorizations.rebuild(fromLog: bytes)
            if isTorn { NodeProgram.writeLogLine("\(path): ignoring the truncated last line") }
            return rights
        } catch {
            NodeProgram.writeLogLine("discarding the contents of \(path): \(error)")
            return []
        }
    }

    /// Replaces the log with one that contains only `rights`.
    mutating func rewrite(_ rights: [SavedProcessAuthorizations]) {
        if descriptor >= 0 { close(descriptor) }
        descriptor = -1
        known = Dictionary(rights.map { ($0.processID, $0) }) { $1 }
        let bytes = rights.flatMap(\.lines)
        do {
            try FileBytes.replace(path, with: bytes, isDurable: false)
        } catch {
            return NodeProgram.writeLogLine("cannot save the granted names for the next issuer: \(error)")
        }
        descriptor = open(path, O_WRONLY | O_APPEND | O_CLOEXEC | O_NOFOLLOW)
        byteCount = bytes.count
    }

    /// Appends those of a process's rights that aren't in the log yet.
    ///
    /// - Parameter all: returns the current rights of all processes, in case the log must be rewritten.
    mutating func appendUnloggedRights(
        _ rights: SavedProcessAuthorizations, allRightsForRewrite all: () -> [SavedProcessAuthorizations]
    ) {
        let before = known[rights.processID].flatMap { $0.startTime == rights.startTime ? $0 : nil }
        var lines: [UInt8] = []
        for instance in rights.instances where before?.instances.contains(instance) != true {
            lines += rights.logLine(for: .instance(instance))
        }
        for grant in rights.grants where before?.grants.contains(grant) != true {
            lines += rights.logLine(for: .grant(grant))
        }
        guard !lines.isEmpty else { return }
        known[rights.processID] = rights
        appendOrCompact(lines, allRights: all)
    }

    mutating func appendProcessExit(
        _ processID: Int32, startTime: UInt64, allRightsForRewrite all: () -> [SavedProcessAuthorizations]
    ) {
        guard let rights = known[processID], rights.startTime == startTime else { return }
        known[processID] = nil
        appendOrCompact(rights.logLine(for: .ended), allRights: all)
    }

    private mutating func appendOrCompact(_ lines: [UInt8], allRights all: () -> [SavedProcessAuthorizations])
    {
        guard descriptor >= 0, byteCount < ProcessAuthorizationLog.compactionBytes else {
            return rewrite(all())
        }
        let count = lines.withUnsafeBytes { write(descriptor, $0.baseAddress, $0.count) }
        // Rewrite the log after a partial write, because an incomplete line would corrupt the next one.
        guard count == lines.count else { return rewrite(all()) }
        byteCount += count
    }
}
