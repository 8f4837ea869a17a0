// Detects that this machine was removed, replaced or cloned. The runner then stops its workloads, sites, backups and alerts.
// Volumes and orders stay on disk.
//
// The reason is read from disk at each check, so it survives a reboot, and no longer applies once `mesh join` gives the machine
// another key.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

final class HostExclusionDetector {
    private(set) var current: HostExclusionReason?
    private var nextCheckAt = MonotonicTime(nanoseconds: 0)
    private let paths: MeshPaths
    private let log: (String) -> Void
    private var trust: CachedTrustFiles

    init(paths: MeshPaths, log: @escaping (String) -> Void) {
        self.log = log
        self.paths = paths
        trust = CachedTrustFiles(paths)
    }

    /// Checks whether this host was removed, replaced or cloned, and stores the result in `current`. Returns the reason if the
    /// previous check had found none, and otherwise nil.
    func detectNewExclusion(
        in placing: PlacementContext?, bypassingRateLimit isUrgent: Bool, at now: MonotonicTime
    )
        -> HostExclusionReason?
    {
        guard isUrgent || nextCheckAt <= now else { return nil }
        nextCheckAt = now + Limits.dismissalCheckInterval
        let former = current
        current = saveDetectedReplacementOrClone(in: placing) ?? readStoredExclusion()
        return former == nil ? current : nil
    }

    private func readStoredExclusion() -> HostExclusionReason? {
        if HostRestoredFromBackupRecord(in: paths.replacedFile, paths) != nil { return .replaced }
        // Skip the check if this host has never known another host. That avoids parsing the policy.
        guard access(paths.withCurrentDomain.knownHostsFile, F_OK) == 0,
            let issuer = PlacementContext.issuerCertificate(paths),
            let trust = try? trust.loadCurrentVerifier()
        else { return nil }
        let cloned = FileBytes.read(paths.cloneFile, limit: 16, followsLink: false)
        return HostExclusionReason(of: issuer, trust, cloned: cloned, paths)
    }

    /// If the domain's shared store shows that this host was replaced or cloned, saves that fact to disk and returns it. A
    /// removal from the domain isn't handled here; the node process saves removals.
    private func saveDetectedReplacementOrClone(in placing: PlacementContext?) -> HostExclusionReason? {
        if let replacement = placing?.duplicates.replacement {
            save(replacement.encoded, to: paths.replacedFile)
            return .replaced
        }
        guard placing?.duplicates.isClone == true else { return nil }
        save(PlacementContext.issuerCertificate(paths)?.signingKey.keyID ?? [], to: paths.cloneFile)
        return .clone(file: paths.cloneFile)
    }

    private func save(_ bytes: [UInt8], to file: String) {
        do throws(FileError) { try FileBytes.replace(file, with: bytes) } catch { log("\(error)") }
    }
}

extension Limits {
    /// The shortest time between two routine checks.
    static let dismissalCheckInterval = MonotonicTime.Duration.milliseconds(500)
}
