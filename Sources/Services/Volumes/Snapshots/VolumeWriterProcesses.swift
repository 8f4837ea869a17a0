// The running instances on this host that may write to a set of volumes, and their processes. Instances that run no image or are
// draining are left out.

import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package struct VolumeWriterProcesses: Equatable {
    /// The process ids of the instances' `mesh-launch` processes.
    package private(set) var launches: [pid_t] = []
    private var directories: [String] = []
    private var workloads: Set<WorkloadName> = []

    /// - Parameters:
    ///   - volumes: the volumes' names, as `NAMESPACE/NAME`.
    ///   - withReaders: whether to include instances that mount the volumes read-only.
    package init(of volumes: [String], in paths: MeshPaths, withReaders: Bool = false) {
        let origins: [String] = volumes.compactMap { ManagedVolume($0, in: paths).linkTarget }.map(
            FilePath.resolvingSymlinks)
        for name in FileBytes.entryNames(inDirectory: paths.instancesDirectory) {
            let directory = "\(paths.instancesDirectory)/\(name)"
            guard let record = try? FileContent.read(directory + "/launch", atMost: 4_096),
                let process = try? CBORFields(array: CBOR(canonical: record)).unsigned(0),
                let bytes = try? FileContent.read(
                    "\(directory)/\(MeshPaths.configurationName)", atMost: 16 << 20),
                let configuration = try? WorkloadConfiguration(canonical: bytes)
            else { continue }
            guard !configuration.images.isEmpty, access("\(directory)/\(MeshPaths.drainingName)", F_OK) != 0
            else { continue }
            let spec: WorkloadSpec? = WorkloadSpec.storedSpec(of: configuration.workload, in: paths)
            let redirected: [Mount] = spec?.mounts.filter(\.isBackedByImplicitVolume) ?? []
            let mounted: [String] =
                configuration.namedVolumes { withReaders || !$0.isReadOnly }
                + redirected.filter { withReaders || !$0.isReadOnly }.map {
                    "\(configuration.workload.namespace)/\($0.volume)"
                }
            // Also find instances that mount the directory by its host path. Other projects, and instances that were started
            // directly with `mesh-launch`, may write to a bind-mounted directory too.
            let isAtOrigin: Bool =
                !origins.isEmpty
                && configuration.images.flatMap(\.volumes).contains { volume in
                    guard case .path(let path) = volume.source, withReaders || !volume.isReadOnly,
                        path.hasPrefix("/"), path != "/"
                    else { return false }
                    return origins.contains(where: FilePath.resolvingSymlinks(path).overlaps(path:))
                }
            // Check the launch file's lock, which a launcher holds for as long as it runs.
            if isAtOrigin || mounted.contains(where: volumes.contains),
                FileBytes.isLocked(directory + "/launch")
            {
                launches.append(pid_t(clamping: process))
                directories.append(directory)
                workloads.insert(configuration.workload)
            }
        }
    }

    /// Returns a value that changes whenever an instance's directory is created or removed, as when the instance starts or exits.
    static func instanceListChangeStamp(_ paths: MeshPaths) -> [Int] {
        var status = stat()
        return stat(paths.instancesDirectory, &status) == 0
            ? [status.st_mtim.tv_sec, status.st_mtim.tv_nsec] : []
    }

    /// Runs `body` once no other snapshot, such as a concurrent backup, is pausing these instances. A pause traces the programs'
    /// threads, and a thread can have only one tracer.
    func withPauseLock<Value>(_ body: () throws -> Value) rethrows -> Value {
        let locks: [Int32] = directories.sorted().map { open($0, O_RDONLY | O_DIRECTORY | O_CLOEXEC) }.filter
        { $0 >= 0 }
        defer { for lock in locks { close(lock) } }
        for lock in locks { flock(lock, LOCK_EX) }
        return try body()
    }

    /// Returns the files whose locks tell the runner to suspend health checks. A pause of at most one second needs none.
    func pauseMarkerFiles(seconds: Int, _ paths: MeshPaths) -> [String] {
        seconds > 1 ? launches.map(paths.pauseMarkerFile) : []
    }

    /// Creates and locks the files, and returns their descriptors.
    static func lock(pauseMarkerFiles files: [String]) -> [Int32] {
        let locks: [Int32] = files.map { open($0, O_RDONLY | O_CREAT | O_CLOEXEC, 0o600) }.filter { $0 >= 0 }
        for lock in locks { flock(lock, LOCK_EX) }
        return locks
    }

    /// Returns the longest time, in seconds, for which all of the writing workloads allow their programs to be paused.
    func maximumPauseSeconds(_ paths: MeshPaths) -> Int {
        Int(
            workloads.map {
                DeploymentOrderDiskReader.readWorkloadSpec(of: $0, in: paths)?.placement.data.pauseSeconds
                    ?? 1
            }.min()
                ?? 1)
    }

    /// Returns the ids of the processes that the instances' programs run, including descendants. mesh's own processes are excluded.
    func programProcessIDs() -> [pid_t] {
        var found: [pid_t] = []
        for launch in launches {
            var rest = VolumeWriterProcesses.children(of: launch).filter { child in
                VolumeWriterProcesses.readProcFileLines("\(child)/status").contains {
                    $0.hasPrefix("NSpid:") && $0.hasSuffix("\t1")
                }
            }
            // Recognize mesh's own processes by their command lines. These are the launcher, the launcher's init process, and
            // their forks that haven't called exec.
            let own = ([launch] + rest).map { VolumeWriterProcesses.readProcFile("\($0)/cmdline") }
            while let process = rest.popLast() {
                if !own.contains(VolumeWriterProcesses.readProcFile("\(process)/cmdline")) {
                    found.append(process)
                }
                rest += VolumeWriterProcesses.children(of: process)
            }
        }
        return found
    }

    /// Returns the inodes of the files that the programs have mapped for writing. Writes through a mapping may not update a
    /// file's times.
    func writableMappedInodes() -> Set<UInt64> {
        var inodes: Set<UInt64> = []
        for process in programProcessIDs() {
            let maps = VolumeWriterProcesses.readProcFile("\(process)/maps")
            maps.withUnsafeBytes { bytes in
                guard var next = bytes.baseAddress, case let end = next + bytes.count else { return }
                // Find shared writable mappings, in lines like `7f…-7f… rw-s 00000000 fe:00 1234 /path`.
                while let hit = mesh_find(next, end - next, "w-s ", 4) {
                    let rest = UnsafeRawBufferPointer(start: hit, count: min(64, end - hit))
                    let fields = rest.split(separator: 32, maxSplits: 4)
                    if fields.count > 3, let inode = UInt64(String(decoding: fields[3], as: UTF8.self)) {
                        inodes.insert(inode)
                    }
                    next = hit + 4
                }
            }
        }
        return inodes
    }

    static func threads(of process: pid_t) -> [pid_t] {
        FileBytes.entryNames(inDirectory: "/proc/\(process)/task").compactMap { pid_t($0) }
    }

    /// Returns the thread's state letter as `ps` shows it, or nil if the thread no longer exists.
    static func stateLetter(ofThread thread: pid_t) -> Character? {
        let line = readProcFile("\(thread)/stat").prefix(64)
        guard let end = line.lastIndex(of: UInt8(ascii: ")")), end + 2 < line.count else { return nil }
        return Character(UnicodeScalar(line[end + 2]))
    }

    private static func children(of process: pid_t) -> [pid_t] {
        threads(of: process).flatMap { thread in
            readProcFileLines("\(process)/task/\(thread)/children").flatMap { $0.split(separator: " ") }
                .compactMap {
                    pid_t($0)
                }
        }
    }

    private static func readProcFileLines(_ file: String) -> [Substring] {
        String(decoding: readProcFile(file), as: UTF8.self).split(separator: "\n")
    }

    private static func readProcFile(_ file: String) -> [UInt8] {
        (try? FileContent.read("/proc/" + file, atMost: 64 << 20)) ?? []
    }
}
