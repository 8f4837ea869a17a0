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

final class DismissalWatch {
    private(set) var current: HostDismissal?
    private var nextCheckAt = MonotonicTime(nanoseconds: 0)
    private let paths: MeshPaths
    private let log: (String) -> Void
    private var trust: TrustOnDisk

    init(paths: MeshPaths, log: @escaping (String) -> Void) {
        self.log = log
        self.paths = paths
        trust = TrustOnDisk(paths)
    }

    /// Updates `current`, and returns the reason if the host has just been found to be removed, replaced or cloned.
    func check(_ placing: Placing?, isUrgent: Bool, at now: MonotonicTime) -> HostDismissal? {
        guard isUrgent || nextCheckAt <= now else { return nil }
        nextCheckAt = now + Limits.dismissalCheckInterval
        let former = current
        current = saveReceivedDismissal(placing) ?? read()
        return former == nil ? current : nil
    }

    private func read() -> HostDismissal? {
        if HostRestoration(in: paths.replacedFile, paths) != nil { return .replaced }
        // A host that has never met another one needn't parse its policy.
        guard access(paths.withDomain.knownHostsFile, F_OK) == 0,
            let issuer = Placing.issuerCertificate(paths),
            let trust = try? trust.current()
        else { return nil }
        let cloned = FileBytes.read(paths.cloneFile, limit: 16, followsLink: false)
        return HostDismissal(of: issuer, trust, cloned: cloned, paths)
    }

    /// Saves a replacement or clone that was detected through the domain's shared store. A host's removal is saved by the node instead.
    private func saveReceivedDismissal(_ placing: Placing?) -> HostDismissal? {
        if let replacement = placing?.duplicates.replacement {
            save(replacement.encoded, to: paths.replacedFile)
            return .replaced
        }
        guard placing?.duplicates.isClone == true else { return nil }
        save(Placing.issuerCertificate(paths)?.signingKey.keyID ?? [], to: paths.cloneFile)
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
