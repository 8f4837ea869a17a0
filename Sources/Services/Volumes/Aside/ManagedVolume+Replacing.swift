// Replaces a volume's content. The previous content is set aside under a name that no workload can mount.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Images
import Placement
import Primitives
import SystemIO
import Workloads

extension ManagedVolume {
    /// The name suffix of a database's volume that is kept under another name after a failover. That volume has writes that are
    /// newer than the snapshot of the whole project.
    package static let laterWritesSuffix: String = "-later"

    /// When a user's edits are applied to a volume, the replaced or removed files are preserved in a directory with this name suffix.
    package static let editedFilesSuffix: String = "@edits"

    /// An unused path at which to preserve the files that are replaced when one batch of a user's edits is applied to the volume.
    var editedFilesArchivePath: String {
        var location: String = "\(directory)\(ManagedVolume.editedFilesSuffix)/\(ManagedVolume.timestamp)"
        while FileStatus(location, followsLink: false) != nil { location += "+" }
        return location
    }

    /// The current time, formatted like `20261224-120300`.
    static var timestamp: String {
        let time = WallTime.rfc3339(seconds: WallTime.currentSeconds()).filter(\.isNumber)
        return "\(time.prefix(8))-\(time.dropFirst(8))"
    }

    /// Moves the directory `source` into place as this volume, superseding all other versions. The previous directory is kept
    /// under another name.
    ///
    /// - Parameter lineage: the version history of the copy that `source` came from. Nil for restored or imported data, which
    ///   starts a new history.
    package func replaceContent(with source: String, lineage: VolumeLineage? = nil, _ paths: MeshPaths) throws
    {
        let highest: UInt64 = VolumeDataVerifier.highestKnownEpoch(ofVolume: qualifiedName, paths: paths)
        let records = VolumeLineageStore(paths: paths)
        try records.withLock(qualifiedName) {
            var record = VolumeIdentityRecord(
                adopting: lineage, over: highest, nonce: .random(in: 0 ... .max))
            // Record now whether the directory is empty. The volume is checked before each start of a service, and that check can
            // then detect a change even if the service stays stopped for a long time.
            record.hadEntries =
                (try? VolumeMarkerAttribute.inspectVolumeDirectory(at: source))?.isEmpty == false
            if let marker = record.markerToWrite, VolumeMarkerAttribute.write(marker, at: source) {
                record.marked = marker.point
            }
            try setAsideAndRemoveRecords(paths)
            // Save the volume's metadata before moving the directory, so that the new content is never in place without its metadata.
            try records.write(record, of: qualifiedName)
            try moveContent(source, to: directory, paths)
        }
    }

    /// Replaces the volume's content with restored data. The volume's metadata still names the same backup repository afterwards,
    /// so that the loss of that repository is still detected.
    package func restoreContent(from source: String, _ paths: MeshPaths) throws {
        let records = VolumeRecordStore(paths: paths)
        let backups: VolumeRecord.BackupStatus =
            records.record(of: qualifiedName)?.backups.forNextHome ?? .init()
        try replaceContent(with: source, paths)
        if backups.hasRepository { try records.update(qualifiedName) { $0.backups = backups } }
    }

    /// For a version that is kept under another name, such as `data@a-20261224-120300`, returns the original volume, `data`.
    package func volumeOfSetAsideVersion(_ paths: MeshPaths) -> ManagedVolume {
        ManagedVolume(String(qualifiedName.prefix { $0 != "@" }), in: paths)
    }

    /// Makes this renamed version (`NAME@…`) the current volume again. The volume's previous content is kept under another name.
    package func restoreSetAsideVersion(_ paths: MeshPaths) throws {
        guard name.contains("@"),
            ManagedVolume.all(in: paths).contains(where: { $0.qualifiedName == qualifiedName })
        else {
            throw CommandError("there is no volume \"\(qualifiedName)\"", fix: "see mesh volume list")
        }
        if let linkTarget {
            throw CommandError(
                "cannot restore \(qualifiedName) directly: it is a link to the directory \(linkTarget)",
                fix: "archive it with tar, and restore the archive"
            )
        }
        let volume: ManagedVolume = volumeOfSetAsideVersion(paths)
        guard VolumeWriterProcesses(of: [volume.qualifiedName], in: paths).launches.isEmpty else {
            throw CommandError(
                "\(volume.qualifiedName) is in use by a program", fix: "stop the program first")
        }
        try volume.requireNoMounts()
        try volume.restoreContent(from: directory, paths)
    }

    /// Returns advice for the user if `title` names a renamed volume (`NAME@…-later`) that holds a database's latest writes.
    /// Returns nil for any other name.
    package static func newerDatabaseWritesAdvice(forVersion title: String) -> String? {
        guard title.contains("@"), title.hasSuffix(laterWritesSuffix) else { return nil }
        return "has database writes newer than its project's snapshot, and related files may be missing; "
            + "to continue with them, and drop all writes since the failover: mesh volume restore \(title)"
    }

    /// Renames the volume's directory but retains the volume's metadata, so that the volume's services wait if no replacement
    /// content arrives. Does nothing if the directory is missing, or if the volume has no recorded version history.
    func setDirectoryAsideKeepingRecords(_ paths: MeshPaths) throws {
        let records = VolumeLineageStore(paths: paths)
        try records.withLock(qualifiedName) {
            guard var record = records.record(of: qualifiedName),
                FileStatus(directory, followsLink: false) != nil
            else { return }
            // Clear the stored path of the user's directory, because the volume would otherwise become a link to that directory again.
            (record.location, record.isMade) = ("", true)
            try records.write(record, of: qualifiedName)
            let location: String = unusedSetAsidePath(paths)
            guard DurableFileOperations.rename(directory, to: location) else {
                throw DiskSpace.writeError(location)
            }
        }
    }

    func moveContent(_ source: String, to location: String, _ paths: MeshPaths) throws {
        let home = FilePath.directory(of: directory)
        try PrivateDirectory.createWithParents(home, inStateDirectoryOf: paths)
        let run = try UserNamespaceRunner.runInUserNamespace(["mv", "-T", "--", source, location])
        guard run.hasSucceeded else {
            throw CommandError(
                "cannot create \(qualifiedName): \(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: run.errorOutput))",
                fix: "check free disk space")
        }
        for changed in [home, paths.volumesDirectory] { try DiskSpace.syncFile(changed) }
    }

    /// Returns an unused path at which to keep a version of the volume under another name, such as `data@a-20261224-120300`.
    ///
    /// - Parameter host: the host that wrote the content, or nil for this host.
    func unusedSetAsidePath(writtenBy host: String? = nil, suffix: String = "", _ paths: MeshPaths) -> String
    {
        var location =
            "\(directory)@\(host ?? ImageServerWorkload.localHostName(paths) ?? "here")-\(ManagedVolume.timestamp)"
        while FileStatus(location + suffix, followsLink: false) != nil { location += "+" }
        return location + suffix
    }

    /// Keeps the volume under another name (`NAME@…`), and deletes the volume's metadata. If the volume is a link to a user's
    /// directory, only the link is renamed.
    func setAsideAndRemoveRecords(_ paths: MeshPaths) throws {
        if FileStatus(directory, followsLink: false) != nil, case let location = unusedSetAsidePath(paths) {
            guard DurableFileOperations.rename(directory, to: location) else {
                throw DiskSpace.writeError(location)
            }
        }
        VolumeRecordStore(paths: paths).removeRecords(qualifiedName)
    }
}
