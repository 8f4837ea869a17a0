// The files of a volume that its running services have open for writing, or have mapped.

import Glibc
import HostSupport
import SystemIO
import Workloads

enum FilesInUse {
    /// Their inode numbers; nil if the kernel doesn't report them.
    static func inodes(of volume: ManagedVolume, _ paths: MeshPaths) -> Set<UInt64>? {
        let processes: [pid_t] = VolumeWriters(of: [volume.title], in: paths, withReaders: true).processes()
        guard !processes.isEmpty else { return [] }
        // An inode number identifies a file only together with its device.
        let directory: String = FilePath.resolved(volume.directory)
        let table: [MountTable.Entry] = MountTable.current()
        let above: [MountTable.Entry] = table.filter { $0.point == "/" || directory.isWithin(path: $0.point) }
        let depth: Int = above.map(\.point.count).max() ?? 0
        let devices = Set(
            (above.filter { $0.point.count == depth } + table.filter { $0.point.isWithin(path: directory) })
                .map(\.device))
        var inodes: Set<UInt64> = []
        for process in processes {
            let own: [MountTable.Entry] = MountTable.parse(read("mountinfo", of: process))
            let mounts = Set(own.filter { devices.contains($0.device) }.compactMap { UInt64($0.id) })
            guard let written = OpenFiles.written(by: [process], onMounts: mounts) else { return nil }
            inodes.formUnion(written)
            inodes.formUnion(mapped(in: read("maps", of: process), on: devices))
        }
        return inodes
    }

    /// Reads lines of the form `7f…-7f… rw-s 00000000 fe:00 1234 /path`.
    static func mapped(in maps: [UInt8], on devices: Set<String>) -> [UInt64] {
        maps.split(separator: UInt8(ascii: "\n")).compactMap { line in
            let fields: [String] = line.split(separator: UInt8(ascii: " "), maxSplits: 5).map {
                String(decoding: $0, as: UTF8.self)
            }
            guard fields.count > 4 else { return nil }
            let device: [String] = fields[3].split(separator: ":").map { "\(UInt32($0, radix: 16) ?? .max)" }
            return devices.contains(device.joined(separator: ":")) ? UInt64(fields[4]) : nil
        }
    }

    private static func read(_ name: String, of process: pid_t) -> [UInt8] {
        FileBytes.read("/proc/\(process)/\(name)", limit: 64 << 20) ?? []
    }
}
