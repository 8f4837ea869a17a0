// Records when each named volume was last in use on this host. The times are used to show a copy's age, and to find the newest copy.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

struct VolumeLastUseTracker {
    private let paths: MeshPaths
    /// The time of each volume's last use in seconds since 1970, keyed by `NAMESPACE/NAME`.
    private var noted: [String: UInt64] = [:]

    init(paths: MeshPaths) {
        self.paths = paths
        let bytes = FileBytes.read(
            paths.volumeUsesFile, limit: Limits.runnerFrameBytesMaximum, followsLink: false)
        guard let bytes, let members = try? CBOR(canonical: bytes).asMembers else { return }
        noted = members.compactMapValues(\.asUnsigned)
    }

    /// Records that a program that uses these volumes is starting or has exited.
    mutating func recordUse(_ volumes: [String], at time: WallTime) {
        guard !volumes.isEmpty else { return }
        for volume in volumes { noted[volume] = UInt64(clamping: time.seconds) }
        noted = noted.filter {
            FileTimestamps.changeTime(directoryPath(ofVolume: $0.key)) != nil || volumes.contains($0.key)
        }
        let bytes = CBOR.textKeyedMap(noted, as: CBOR.unsigned).encoded()
        // Errors such as a full disk are ignored. The times stay in memory, and `lastUseTimes` also considers the change time of
        // the volume's directory.
        try? FileBytes.replace(paths.volumeUsesFile, with: bytes, isDurable: false)
    }

    /// Returns the time of each volume's last use.
    ///
    /// - Parameter inUse: the volumes whose programs are running.
    func lastUseTimes(of volumes: Set<String>, inUse: Set<String>) -> [String: UInt64] {
        var times: [String: UInt64] = [:]
        for volume in volumes {
            // Also consider the change time of the volume's directory. That time is later than the last recorded use if someone
            // has since filled the volume manually.
            let changed =
                inUse.contains(volume) ? nil : FileTimestamps.changeTime(directoryPath(ofVolume: volume))
            times[volume] = [noted[volume], changed].compactMap { $0 }.max()
        }
        return times
    }

    /// Adds this host's named volumes to `facts`, along with the stored metadata of its volumes and of its copies of other hosts'
    /// volumes. The status that this host reports is built from `facts`.
    static func addVolumesToHostState(_ paths: MeshPaths, into facts: inout HostPlacer.LocalHostState) {
        func visibleEntryNames(_ directory: String) -> [String] {
            FileBytes.entryNames(inDirectory: directory).filter { !$0.hasPrefix(".") }
        }
        let directory = paths.volumesDirectory
        let all = visibleEntryNames(directory).flatMap { space in
            visibleEntryNames("\(directory)/\(space)").map { "\(space)/\($0)" }
        }
        let aside = all.filter { $0.contains("@") }.suffix(Limits.statusVolumesAsideMaximum)
        facts.volumes = Set(all.filter { !$0.contains("@") } + aside)
        facts.details.copiesVolumes = true
        if facts.details.machine == 0 { facts.details.machine = machineID(paths) }
        facts.details.volumeRecords = FileBytes.entryNames(inDirectory: paths.volumeRecordsDirectory).filter {
            !$0.contains(".")
        }
        .compactMap { name in
            FileBytes.read("\(paths.volumeRecordsDirectory)/\(name)", limit: 1 << 16, followsLink: false)
                .flatMap { try? VolumeRecord(try CBOR(canonical: $0)) }
        }
        for volume in facts.volumes
        where facts.details.volumeRecord(of: volume) == nil
            && access(paths.frozenGeneratedVolumeMarkerFile(of: volume), F_OK) == 0
        {
            facts.volumes.remove(volume)
        }
    }

    static func readLineageRecords(_ paths: MeshPaths) -> [String: VolumeIdentityRecord] {
        var records: [String: VolumeIdentityRecord] = [:]
        for namespace in FileBytes.entryNames(inDirectory: paths.lineageDirectory) {
            // Skip names that begin with a dot, such as those of temporary files. Such entries aren't records.
            for name in FileBytes.entryNames(inDirectory: "\(paths.lineageDirectory)/\(namespace)")
            where !name.hasPrefix(".") {
                records["\(namespace)/\(name)"] = FileBytes.read(
                    "\(paths.lineageDirectory)/\(namespace)/\(name)"
                )
                .flatMap { try? VolumeIdentityRecord(try CBOR(canonical: $0)) }
            }
        }
        return records
    }

    /// Returns the machine's random ID, generating it on the first call. Returns 0 if the ID can't be stored.
    private static func machineID(_ paths: MeshPaths) -> UInt64 {
        if let known = FileBytes.readText(paths.machineIDFile).flatMap({ UInt64($0) }) { return known }
        let drawn = UInt64.random(in: 1 ... .max)
        return (try? FileBytes.replace(paths.machineIDFile, with: Array("\(drawn)".utf8))) == nil ? 0 : drawn
    }

    /// Returns the directories to watch for changes. They change when a volume's directory is created, removed or replaced.
    static func watchedPaths(_ paths: MeshPaths) -> [String] {
        let directory = paths.volumesDirectory
        return FileBytes.entryNames(inDirectory: directory).map { "\(directory)/\($0)" } + [
            directory, paths.projectsDirectory,
        ]
    }

    private func directoryPath(ofVolume volume: String) -> String { "\(paths.volumesDirectory)/\(volume)" }
}

extension Limits {
    /// A host's status lists at most this many volumes that were renamed (set aside) instead of being overwritten. `mesh volume
    /// list` on the host itself shows all such volumes.
    static let statusVolumesAsideMaximum = 200
}

private enum FileTimestamps {
    /// Returns a file's ctime in seconds since 1970, without following a symlink, or nil if the file is missing or inaccessible.
    static func changeTime(_ path: String) -> UInt64? {
        var status = stat()
        return lstat(path, &status) == 0 ? UInt64(clamping: status.st_ctim.tv_sec) : nil
    }
}
