// Detects two machines with the same host identity. The most recently restored machine stays or, among clones, the one that
// started first. The other stops its workloads.

import Identity
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

extension HostRestoredFromBackupRecord {
    /// Reads the signed file that says when this host was restored from a backup. Returns nil if the file is unreadable, or
    /// doesn't belong to this host's current issuer (certificate authority).
    init?(in file: String, _ paths: MeshPaths) {
        guard
            let bytes = FileBytes.read(
                file, limit: HostRestoredFromBackupRecord.bytesMaximum, followsLink: false)
        else {
            return nil
        }
        self.init(bytes, paths)
    }

    fileprivate init?(_ bytes: [UInt8], _ paths: MeshPaths) {
        guard let issuer = PlacementContext.issuerCertificate(paths) else { return nil }
        self.init(canonical: bytes, of: issuer.signingKey)
    }
}

extension ClonedHostDetector {
    init?(_ paths: MeshPaths, start: UInt64) {
        guard
            let secret = FileBytes.read(paths.withCurrentDomain.issuerKeyFile, limit: 32, followsLink: false),
            secret.count == 32
        else { return nil }
        let restoration = HostRestoredFromBackupRecord(in: paths.restoredFile, paths)?.time.milliseconds ?? 0
        self.init(
            RunnerProcessIdentity(
                number: .random(in: 0 ... .max), start: start, restoration: UInt64(clamping: restoration)),
            secret: secret)
    }
}

final class DuplicateHostIdentityDetector {
    private let host: String
    private let paths: MeshPaths
    /// Set once another machine has been restored from this host's backup and has replaced this host. Holds that machine's signed
    /// record of the restore.
    private(set) var replacement: HostRestoredFromBackupRecord?
    /// Detects another machine that runs from a copy of this host's disk. Nil when handling workloads that were deployed only to
    /// this host (`DeploymentOrderScope.host`), or if this user can't read the host's key.
    private var clones: ClonedHostDetector?

    init(host: String, paths: MeshPaths, clones: ClonedHostDetector?) {
        self.host = host
        self.paths = paths
        self.clones = clones
    }

    var isClone: Bool { clones?.isClone == true }
    /// The identity of this runner process, which is sent in its heartbeats.
    var ownMark: RunnerProcessIdentity? { clones?.own }

    /// Handles a received heartbeat whose sender has the same host name as this host. Returns whether to answer with a broadcast.
    func handleHeartbeatWithOwnHostName(_ mark: RunnerProcessIdentity) -> Bool {
        clones?.handleHeartbeatWithOwnHostName(from: mark) == true
    }

    func announceRestoreFromBackup(in store: inout DomainStoreState?) {
        guard replacement == nil, let own = HostRestoredFromBackupRecord(in: paths.restoredFile, paths) else {
            return
        }
        store?.enqueueWrite(HostRestoredFromBackupRecord.storeKey(of: host), own.encoded)
    }

    func checkWhetherReplacedByRestoredHost(record bytes: [UInt8], store: inout DomainStoreState?) {
        let own = HostRestoredFromBackupRecord(in: paths.restoredFile, paths)
        guard bytes != own?.encoded else { return }
        guard let heard = HostRestoredFromBackupRecord(bytes, paths),
            own.map({ $0.time < heard.time }) ?? true
        else {
            return announceRestoreFromBackup(in: &store)
        }
        replacement = heard
    }
}
