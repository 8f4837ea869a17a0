// A volume that gets other content keeps its former one aside, under a name that no workload can mount.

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
    /// Ends the name of a database's version that has writes after its project's snapshot.
    package static let laterWritesSuffix: String = "-later"

    /// Ends the name of the directory that keeps the files which edits have replaced or removed.
    package static let editedFilesSuffix: String = "@edits"

    /// A free path for the files that one delivery of edits replaces.
    var placeForEditedFiles: String {
        var location: String = "\(directory)\(ManagedVolume.editedFilesSuffix)/\(ManagedVolume.stamp)"
        while FileStatus(location, followsLink: false) != nil { location += "+" }
        return location
    }

    /// `20261224-120300`
    static var stamp: String {
        let time = WallTime.rfc3339(seconds: WallTime.currentSeconds()).filter(\.isNumber)
        return "\(time.prefix(8))-\(time.dropFirst(8))"
    }

    /// Makes a directory the volume, in place of all others of its name, and keeps a former one aside.
    ///
    /// - Parameter lineage: that of the copy that it came from; nil for a backup, which begins a new one.
    package func replace(by source: String, lineage: Lineage? = nil, _ paths: MeshPaths) throws {
        let highest: UInt64 = VolumeExaminer.highestEpoch(of: title, paths)
        let records = LineageRecords(paths: paths)
        try records.locking(title) {
            var record = LineageRecord(adopting: lineage, over: highest, nonce: .random(in: 0 ... .max))
            // A stopped service may not use the volume for long, and the gate has to notice a change meanwhile.
            record.hadEntries = (try? MarkerAttribute.sighting(of: source))?.isEmpty == false
            if let marker = record.markerToWrite, MarkerAttribute.write(marker, at: source) {
                record.marked = marker.point
            }
            try setAside(paths)
            // The record comes first, since it tells the other hosts that an adoption is unfinished.
            try records.write(record, of: title)
            try move(source, to: directory, paths)
        }
    }

    /// Replaces the content by a backup's. The volume's repository stays on record, so that its loss is still noticed.
    package func restore(by source: String, _ paths: MeshPaths) throws {
        let records = VolumeRecords(paths: paths)
        let backups: VolumeRecord.Backups = records.record(of: title)?.backups.forNextHome ?? .init()
        try replace(by: source, paths)
        if backups.hasRepository { try records.update(title) { $0.backups = backups } }
    }

    /// The volume of which this one is a version that was set aside.
    package func original(_ paths: MeshPaths) -> ManagedVolume {
        ManagedVolume(String(title.prefix { $0 != "@" }), in: paths)
    }

    /// Puts this version in its volume's place, and sets that one aside.
    package func replaceOriginal(_ paths: MeshPaths) throws {
        guard name.contains("@"), ManagedVolume.all(in: paths).contains(where: { $0.title == title }) else {
            throw CommandError("there is no volume \"\(title)\"", fix: "see mesh volume list")
        }
        if let linkTarget {
            throw CommandError(
                "cannot restore \(title) directly: it is a link to the directory \(linkTarget)",
                fix: "archive it with tar, and restore the archive"
            )
        }
        let volume: ManagedVolume = original(paths)
        guard VolumeWriters(of: [volume.title], in: paths).launches.isEmpty else {
            throw CommandError("\(volume.title) is in use by a program", fix: "stop the program first")
        }
        try volume.refuseMounted()
        try volume.restore(by: directory, paths)
    }

    /// The advice for a version that has a database's last writes; nil for other names.
    package static func advice(onAside title: String) -> String? {
        guard title.contains("@"), title.hasSuffix(laterWritesSuffix) else { return nil }
        return "has database writes newer than its project's snapshot, and related files may be missing; "
            + "to continue with them, and drop all writes since the failover: mesh volume restore \(title)"
    }

    /// Sets the directory aside and keeps its records, so that its services wait if the volume doesn't get other content.
    func vacate(_ paths: MeshPaths) throws {
        let records = LineageRecords(paths: paths)
        try records.locking(title) {
            guard var record = records.record(of: title), FileStatus(directory, followsLink: false) != nil
            else { return }
            // With its location the user's directory would be linked again.
            (record.location, record.isMade) = ("", true)
            try records.write(record, of: title)
            let location: String = placeAside(paths)
            guard Durable.rename(directory, to: location) else { throw DiskSpace.failure(location) }
        }
    }

    func move(_ source: String, to location: String, _ paths: MeshPaths) throws {
        let home = FilePath.directory(of: directory)
        try PrivateDirectory.make(home, in: paths)
        let run = try UserNamespaceRun.run(["mv", "-T", "--", source, location])
        guard run.hasSucceeded else {
            throw CommandError(
                "cannot create \(title): \(ImageToolErrors.lastOutput(run.errorOutput))",
                fix: "check free disk space")
        }
        for changed in [home, paths.volumesDirectory] { try DiskSpace.syncOne(changed) }
    }

    /// A free path such as `data@a-20261224-120300`.
    ///
    /// - Parameter host: the one that has written the content; nil for this one.
    func placeAside(of host: String? = nil, suffix: String = "", _ paths: MeshPaths) -> String {
        var location = "\(directory)@\(host ?? ImageHost.ownName(paths) ?? "here")-\(ManagedVolume.stamp)"
        while FileStatus(location + suffix, followsLink: false) != nil { location += "+" }
        return location + suffix
    }

    /// Of a link only the link is renamed, so a user's directory stays as it is.
    func setAside(_ paths: MeshPaths) throws {
        if FileStatus(directory, followsLink: false) != nil, case let location = placeAside(paths) {
            guard Durable.rename(directory, to: location) else { throw DiskSpace.failure(location) }
        }
        VolumeRecords(paths: paths).forget(title)
    }
}
