// `mesh volume restore --backup`: all volumes of the newest backup, from one moment. Volumes that lie here are kept aside.

import Glibc
import SidecarProtocol

enum BackupRestore {
    /// - Parameter repository: nil for that of the service's order.
    /// - Returns: the volumes, and the backup's age in seconds.
    static func restore(_ volume: KeptVolume, from repository: String?, _ place: PlaceOptions) throws -> (
        volumes: [KeptVolume], age: Int
    ) {
        let paths = place.paths
        let restic = try Restic(try settings(of: volume, repository, paths))
        let backup = try restic.newest(of: volume.title)
        let volumes = backup.volumes.map { KeptVolume($0, in: paths) }.filter {
            $0.namespace == volume.namespace && (try? ConfigurationGrammar.volumeName($0.name)) != nil
        }
        for volume in volumes {
            try volume.refuseRunning(place)
            try volume.refuseMounted()
        }
        let store = try SnapshotStore(.backup, of: volumes.map(\.title), in: paths)
        defer { store.remove() }
        let tree = try restic.restore(backup.id, into: store)
        guard volumes.allSatisfy({ FileStatus("\(tree)/\($0.name)", followsLink: false)?.isLink == false })
        else {
            throw Complaint(
                "the backup \(backup.id.prefix(8)) lacks a volume that it names",
                fix: "look at it with restic")
        }
        try DiskRoom.sync(store.folder)
        for volume in volumes { try volume.take(from: tree, paths) }
        return (volumes, max(0, WallClock.now() - backup.seconds))
    }

    private static func settings(of volume: KeptVolume, _ repository: String?, _ paths: MeshPaths) throws
        -> BackupSettings
    {
        guard let repository else {
            let group = try VolumeGroup.known(paths).first { $0.volumes.contains(volume.title) }
            guard let settings = group?.backupOwner?.place.data.backup else {
                throw Complaint(
                    "no service that is known here backs \(volume.title) up",
                    fix:
                        "name the place: RESTIC_PASSWORD=… mesh volume restore --backup \(volume.title) PLACE"
                )
            }
            return settings
        }
        var settings = BackupSettings()
        settings.repository = try PolicyGrammar.stated { () throws(ConfigurationError) in
            try BackupSettings.repository(repository)
        }
        settings.password = getenv("RESTIC_PASSWORD").map { String(cString: $0) } ?? ""
        guard !settings.password.isEmpty else {
            throw Complaint(
                "the backups' password is missing", fix: "set the variable RESTIC_PASSWORD", exitCode: 64)
        }
        return settings
    }
}
