// The runtime directory of a single launch. It is created before the sidecar starts, populated once the plan is complete, and
// deleted after the workload and the sidecar have exited.

import Glibc
import Primitives
import SystemIO
import Workloads

struct InstanceDirectory {
    static let launchName = "launch"
    /// The name of the subdirectory on which an image's root file system is assembled.
    static let rootName = "root"
    static let hostNameName = "hostname"

    let path: String
    /// A file that stays locked until the launcher exits. An unlocked directory belongs to a dead launcher.
    private let lock: Int32
    /// The sidecar's log file, for messages that don't belong on the workload's terminal.
    private(set) var log: Int32
    let orders: ExecRequestSocket

    init(_ instance: InstanceID, in paths: MeshPaths) throws(LaunchFailure) {
        path = paths.instanceDirectory(instance)
        // Hold the parent's lock until the new directory is locked, so that `removeAbandonedDirectories` doesn't delete it as abandoned.
        let gate = try InstanceDirectory.lockInstancesDirectory(paths)
        defer { close(gate) }
        try checked(mkdir(path, 0o700), "cannot create the directory \(path)") {
            $0 == ENOSPC ? "free disk space" : ""
        }
        let launch = path + "/" + InstanceDirectory.launchName
        lock = try checked(open(launch, O_RDWR | O_CREAT | O_CLOEXEC, 0o600), "cannot create \(launch)")
        try checked(flock(lock, LOCK_EX | LOCK_NB), "cannot lock \(launch)")
        let logPath = path + "/" + MeshPaths.sidecarLogName
        log = try checked(
            open(logPath, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0o600), "cannot create \(logPath)")
        orders = try ExecRequestSocket(in: path)
    }

    /// Writes the files that workload and sidecar read.
    func populate(_ plan: LaunchPlan) throws(LaunchFailure) {
        let content = InstanceDirectory.encodeLaunchRecord(plan)
        try checked(
            write(lock, content, content.count), "cannot write \(path)/\(InstanceDirectory.launchName)")
        try checked(
            FileBytes.overwrite(path + "/" + MeshPaths.configurationName, with: plan.configuration.encoded()))
        if plan.flags != LaunchFlags() {
            let flags = plan.flags.encoded(for: plan.configuration.workload)
            try checked(FileBytes.overwrite(path + "/" + MeshPaths.flagsName, with: flags))
        }
        try checked(
            FileBytes.overwrite(
                path + "/" + InstanceAddressRanges.fileName, with: plan.ownAddress.ranges.fileContents)
        )
        if let own = InstanceAddressAndDNSInfo.fromEnvironment {
            try checked(
                FileBytes.overwrite(path + "/" + InstanceAddressAndDNSInfo.fileName, with: own.encoded))
        }
        try ResolverFileWriter(plan).writeFiles()
        for memory in plan.sharedMemory {
            try checked(mkdir(memory.path, 0o700), "cannot create the directory \(memory.path)")
        }
        if let image = plan.image {
            try checked(
                FileBytes.overwrite(
                    "\(path)/\(InstanceDirectory.hostNameName)", with: Array("\(image.hostName)\n".utf8),
                    mode: 0o644))
            try checked(
                mkdir("\(path)/\(InstanceDirectory.rootName)", 0o700), "cannot create a directory in \(path)")
        }
    }

    /// Whether the directory still has the files that other processes need: the launcher's lock file, the exec socket and the config.
    var isComplete: Bool {
        FileBytes.isSameFile(lock, as: path + "/" + InstanceDirectory.launchName)
            && [MeshPaths.ordersSocketName, MeshPaths.configurationName].allSatisfy {
                MeshDirectorySetup.exists("\(path)/\($0)")
            }
    }

    /// Deletes the remains of this directory and recreates it. The sidecar then rewrites its own files, using the current config.
    func deleteAndRecreate(_ plan: LaunchPlan) throws(LaunchFailure) -> InstanceDirectory {
        remove()
        let renewed = try InstanceDirectory(plan.instance, in: plan.paths)
        try renewed.populate(plan)
        // Keep the same descriptor number for the log, because later sidecars are started with it.
        dup2(renewed.log, log)
        _ = fcntl(log, F_SETFD, FD_CLOEXEC)
        for descriptor in [lock, orders.listener, renewed.log] { close(descriptor) }
        var result: InstanceDirectory = renewed
        result.log = log
        return result
    }

    /// Locks the parent of all instance directories. The lock is held while creating a directory.
    private static func lockInstancesDirectory(_ paths: MeshPaths) throws(LaunchFailure) -> Int32 {
        let gate = try checked(
            open(paths.instancesDirectory, O_RDONLY | O_DIRECTORY | O_CLOEXEC),
            "cannot open \(paths.instancesDirectory)")
        try checked(flock(gate, LOCK_EX), "cannot lock \(paths.instancesDirectory)")
        return gate
    }

    /// The launch's record: `[process id, command's base name, start in milliseconds since 1970, launcher's protocol level]`.
    private static func encodeLaunchRecord(_ plan: LaunchPlan) -> [UInt8] {
        let name = plan.command[0].description.split(separator: "/").last.map { String($0) } ?? ""
        return CBOR.array([
            .unsigned(UInt64(getpid())), .text(name),
            .unsigned(UInt64(WallTime.current().milliseconds)),
            .unsigned(LaunchProtocolVersion.own),
        ]).encoded()
    }

    /// Returns the last lines of the sidecar's log for an error message, because the log is deleted with the directory.
    func logTail() -> String {
        guard let text = FileBytes.readText(path + "/" + MeshPaths.sidecarLogName) else { return "" }
        return text.split(separator: "\n").suffix(5).map { "\n  \($0)" }.joined()
    }

    /// Creates a marker file, which tells the `mesh` command that the program has exited although the launcher and sidecar still run.
    func markDraining() { try? FileBytes.overwrite(path + "/" + MeshPaths.drainingName, with: []) }

    func remove() { _ = try? removeTree(path) }
}
