// The files of a volume that its running services have open for writing, memory-mapped, or individually mounted.

import Glibc
import HostSupport
import SystemIO
import Workloads

struct FilesInUse: Equatable {
    /// The inodes of the files that are open for writing or mapped, or nil if the kernel doesn't report them.
    var inodes: Set<UInt64>? = []
    /// The relative paths of the mounted files and directories. A mount keeps the old inode if the path is replaced.
    var mounts: Set<String> = []
}

extension FilesInUse {
    init(of volume: ManagedVolume, _ paths: MeshPaths) {
        let processes: [pid_t] = VolumeWriterProcesses(
            of: [volume.qualifiedName], in: paths, withReaders: true
        )
        .programProcessIDs()
        guard !processes.isEmpty else { return }
        // An inode number identifies a file only together with its device.
        let directory: String = FilePath.resolvingSymlinks(volume.directory)
        let table: [MountTable.Entry] = MountTable.current()
        let above: [MountTable.Entry] = table.filter { $0.point == "/" || directory.isWithin(path: $0.point) }
        let depth: Int = above.map(\.point.count).max() ?? 0
        let holder: MountTable.Entry? = above.last { $0.point.count == depth }
        let devices = Set(
            (above.filter { $0.point.count == depth } + table.filter { $0.point.isWithin(path: directory) })
                .map(\.device))
        // Compute the volume's path from its file system's root, because that is how `mountinfo` reports a mount's source.
        let top: [Substring] =
            (holder?.root ?? "").split(separator: "/") + directory.dropFirst(depth).split(separator: "/")
        for process in processes {
            let own: [MountTable.Entry] = MountTable.parse(FilesInUse.readProcFile("mountinfo", of: process))
                .filter {
                    devices.contains($0.device)
                }
            for source in own.map({ $0.root.split(separator: "/") }) where source.starts(with: top) {
                mounts.insert(source.dropFirst(top.count).joined(separator: "/"))
            }
            let written = OpenFiles.inodesOpenForWriting(
                by: [process], onMounts: Set(own.compactMap { UInt64($0.id) }))
            let mapped: [UInt64] = FilesInUse.mappedInodes(
                in: FilesInUse.readProcFile("maps", of: process), on: devices)
            inodes = written.flatMap { inodes?.union($0).union(mapped) }
        }
    }

    /// Returns the inodes on `devices` that appear in `/proc/PID/maps`, whose lines look like `7f…-7f… rw-s 00000000 fe:00 1234 /path`.
    static func mappedInodes(in maps: [UInt8], on devices: Set<String>) -> [UInt64] {
        maps.split(separator: UInt8(ascii: "\n")).compactMap { line in
            let fields: [String] = line.split(separator: UInt8(ascii: " "), maxSplits: 5).map {
                String(decoding: $0, as: UTF8.self)
            }
            guard fields.count > 4 else { return nil }
            let device: [String] = fields[3].split(separator: ":").map { "\(UInt32($0, radix: 16) ?? .max)" }
            return devices.contains(device.joined(separator: ":")) ? UInt64(fields[4]) : nil
        }
    }

    private static func readProcFile(_ name: String, of process: pid_t) -> [UInt8] {
        FileBytes.read("/proc/\(process)/\(name)", limit: 64 << 20) ?? []
    }
}
