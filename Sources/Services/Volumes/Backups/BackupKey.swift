// The encryption key for backups whose configuration specifies no password.
//
// Theory of operation
//
//   `mesh apply` generates the key, prints it, and stores it in a file. The deployment order carries only the key's id,
//   which is a hash. Each host that may run the service fetches the key from another host over a `AuthenticatedHostConnection`, whose
//   certificates authorize the request.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import Workloads

package struct BackupKey {
    package let text: String

    package init(text: String) { self.text = text }

    var id: String { BackupSettings.keyFingerprint(of: text) }

    // MARK: Local key files

    private static func keyDirectory(forVolume volume: String, _ paths: MeshPaths) -> String {
        "\(paths.backupKeysDirectory)/\(ManagedVolume(volume, in: paths).namespace)"
    }

    private static func readKeyFile(at file: String) -> BackupKey? {
        (try? FileContent.read(file, atMost: 4_096)).map {
            BackupKey(text: String(decoding: $0, as: UTF8.self))
        }
    }

    /// Returns the key for `settings`, or nil if this host doesn't have it.
    package static func storedKey(_ settings: BackupSettings, of volume: String, _ paths: MeshPaths)
        -> BackupKey?
    {
        guard settings.password.isEmpty else { return BackupKey(text: settings.password) }
        return readKeyFile(at: "\(keyDirectory(forVolume: volume, paths))/\(settings.keyID)").flatMap {
            $0.id == settings.keyID ? $0 : nil
        }
    }

    /// Saves the key under its id, and as each volume's last key, which a later `mesh apply` reuses.
    package func save(for volumes: [String], _ paths: MeshPaths) throws {
        guard let first = volumes.first else { return }
        let directory = BackupKey.keyDirectory(forVolume: first, paths)
        try PrivateDirectory.createWithParents(directory, inStateDirectoryOf: paths)
        let lock = try OpenSnapshotFile(directory, O_RDONLY)
        flock(lock.descriptor, LOCK_EX)
        defer { flock(lock.descriptor, LOCK_UN) }
        for name in volumes.map({ "of-" + ManagedVolume($0, in: paths).name }) + [id] {
            try KeyFiles.writeAtomically("\(directory)/\(name)", Array(text.utf8))
        }
    }

    /// Returns the most recently saved key of the first volume in `volumes` that has a saved key on this host.
    package static func lastSavedKey(of volumes: [String], _ paths: MeshPaths) -> BackupKey? {
        volumes.lazy.compactMap {
            readKeyFile(at: "\(keyDirectory(forVolume: $0, paths))/of-\(ManagedVolume($0, in: paths).name)")
        }
        .first
    }

    // MARK: Fetching keys from other hosts

    /// Whether this host may run the services in `group`, but doesn't have the encryption key for their backups.
    package static func isNeededButNotStored(for group: VolumeGroup, _ paths: MeshPaths) -> Bool {
        guard let settings = group.backups.first, !settings.keyID.isEmpty else {
            return false
        }
        return storedKey(settings, of: group.volumes[0], paths) == nil
            && AuthenticatedHost.localHost(paths)?.mayRunAll(group.workloads) == true
    }

    /// Returns the group's backup key from local storage, or else fetches it from another host and saves it.
    @discardableResult
    package static func loadOrFetch(for group: VolumeGroup, _ paths: MeshPaths) throws -> BackupKey {
        let settings = group.backups.first ?? BackupSettings()
        if let key = storedKey(settings, of: group.volumes[0], paths) { return key }
        let others = try DomainHosts.connectIfDomainStateReceived(paths)?.allHosts().filter(\.isAlive).map(
            \.hostStatus
        )
        .filter {
            $0.details.copiesVolumes && $0.host != ImageServerWorkload.localHostName(paths)
        }
        for host in (others ?? []).map(\.host).shuffled() {
            guard
                case .bytes(let bytes)? = try? AuthenticatedHostConnection(to: host, paths).request(
                    .key(volume: group.volumes[0])),
                case let key = BackupKey(text: String(decoding: bytes, as: UTF8.self)),
                key.id == settings.keyID
            else { continue }
            try key.save(for: group.volumes, paths)
            return key
        }
        throw CommandError(
            "this host lacks the backup key of \(group.title), and no other host provided it",
            fix:
                "supply the key that mesh apply printed: RESTIC_PASSWORD=… for a restore, "
                + "password: in the file"
        )
    }

    package static func responseToKeyRequest(
        from peer: AuthenticatedHost, for group: VolumeGroup, _ paths: MeshPaths
    )
        throws
        -> HostMessage
    {
        guard peer.mayRunAll(group.workloads), let settings = group.backups.first,
            let key = storedKey(settings, of: group.volumes[0], paths)
        else {
            throw CommandError(
                "no backup key of \(group.title) is available to \(peer.host)",
                fix: "see mesh invite --may-run")
        }
        return .bytes(Array(key.text.utf8))
    }
}
