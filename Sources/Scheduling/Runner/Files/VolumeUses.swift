// When each named volume was last in use on this host. By it people are told how old a copy is, and the newest is found.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

struct VolumeUses {
    private let paths: MeshPaths
    /// In seconds since 1970, by `NAMESPACE/NAME`.
    private var noted: [String: UInt64] = [:]

    init(paths: MeshPaths) {
        self.paths = paths
        let bytes = FileBytes.read(
            paths.volumeUsesFile, limit: Limits.runnerFrameBytesMaximum, followsLink: false)
        guard let bytes, let members = try? CBOR(canonical: bytes).asMembers else { return }
        noted = members.compactMapValues(\.asUnsigned)
    }

    /// Notes that a program with these volumes starts or has ended.
    mutating func note(_ volumes: [String], at time: WallTime) {
        guard !volumes.isEmpty else { return }
        for volume in volumes { noted[volume] = UInt64(clamping: time.seconds) }
        noted = noted.filter {
            FileFacts.changeTime(directory(of: $0.key)) != nil || volumes.contains($0.key)
        }
        let bytes = CBOR.members(noted, as: CBOR.unsigned).encoded()
        // On a full disk the volume's own directory tells nearly the same.
        try? FileBytes.replace(paths.volumeUsesFile, with: bytes, isDurable: false)
    }

    /// - Parameter inUse: those whose programs run now.
    func times(of volumes: Set<String>, inUse: Set<String>) -> [String: UInt64] {
        var times: [String: UInt64] = [:]
        for volume in volumes {
            // A volume that was filled by hand since then has a later change time on its directory.
            let changed = inUse.contains(volume) ? nil : FileFacts.changeTime(directory(of: volume))
            times[volume] = [noted[volume], changed].compactMap { $0 }.max()
        }
        return times
    }

    /// Puts the named volumes of this host, and its records of them and of copies, into its status.
    static func survey(_ paths: MeshPaths, into facts: inout HostPlacer.Facts) {
        func names(_ directory: String) -> [String] {
            FileBytes.names(in: directory).filter { !$0.hasPrefix(".") }
        }
        let directory = paths.volumesDirectory
        let all = names(directory).flatMap { space in names("\(directory)/\(space)").map { "\(space)/\($0)" }
        }
        let aside = all.filter { $0.contains("@") }.suffix(Limits.statusVolumesAsideMaximum)
        facts.volumes = Set(all.filter { !$0.contains("@") } + aside)
        facts.details.copiesVolumes = true
        if facts.details.machine == 0 { facts.details.machine = machine(paths) }
        facts.details.volumeRecords = FileBytes.names(in: paths.volumeRecordsDirectory).filter {
            !$0.contains(".")
        }
        .compactMap { name in
            FileBytes.read("\(paths.volumeRecordsDirectory)/\(name)", limit: 1 << 16, followsLink: false)
                .flatMap { try? VolumeRecord(try CBOR(canonical: $0)) }
        }
        for volume in facts.volumes
        where facts.details.record(of: volume) == nil && access(paths.frozenMark(of: volume), F_OK) == 0 {
            facts.volumes.remove(volume)
        }
    }

    static func lineages(_ paths: MeshPaths) -> [String: LineageRecord] {
        var records: [String: LineageRecord] = [:]
        for namespace in FileBytes.names(in: paths.lineageDirectory) {
            // Drafts begin with a dot.
            for name in FileBytes.names(in: "\(paths.lineageDirectory)/\(namespace)")
            where !name.hasPrefix(".") {
                records["\(namespace)/\(name)"] = FileBytes.read(
                    "\(paths.lineageDirectory)/\(namespace)/\(name)"
                )
                .flatMap { try? LineageRecord(try CBOR(canonical: $0)) }
            }
        }
        return records
    }

    /// Draws the machine's number at the first call. 0 where it can't be stored.
    private static func machine(_ paths: MeshPaths) -> UInt64 {
        if let known = FileBytes.text(paths.machineFile).flatMap({ UInt64($0) }) { return known }
        let drawn = UInt64.random(in: 1 ... .max)
        return (try? FileBytes.replace(paths.machineFile, with: Array("\(drawn)".utf8))) == nil ? 0 : drawn
    }

    /// The directories that change when a volume comes or goes, or is filled again.
    static func watchedPaths(_ paths: MeshPaths) -> [String] {
        let directory = paths.volumesDirectory
        return FileBytes.names(in: directory).map { "\(directory)/\($0)" } + [
            directory, paths.projectsDirectory,
        ]
    }

    private func directory(of volume: String) -> String { "\(paths.volumesDirectory)/\(volume)" }
}

extension Limits {
    /// A host's status names so many of the volumes that it has set aside. `mesh volume list` on that host has all.
    static let statusVolumesAsideMaximum = 200
}

private enum FileFacts {
    /// When a file itself was changed last, in seconds since 1970; nil where it isn't there.
    static func changeTime(_ path: String) -> UInt64? {
        var status = stat()
        return lstat(path, &status) == 0 ? UInt64(clamping: status.st_ctim.tv_sec) : nil
    }
}
