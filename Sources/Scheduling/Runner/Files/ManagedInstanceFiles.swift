// The on-disk state of this host's instances: a directory for each workload, and one for each further instance (`web.2`).
//
//   `wish`          the spec, whether it should run, and the placement that put it here; replaced as a whole
//   `config.yaml`   the config file from the spec, which is passed to mesh-launch
//   `launch`        the running launcher process (see `LauncherProcessRecord`)
//   `output`        the output of mesh-launch (see `LauncherOutputFile`)
//   `exit`          the FIFO on which the launcher reports that its program has exited
//   `end`           the exit status, if the instance isn't restarted before the next boot
//   `time`          the time up to which the schedule was followed, in milliseconds since 1970

import Glibc
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

struct ManagedInstanceFiles {
    /// An instance as the runner loads it from disk at startup.
    struct StoredInstance {
        @Boxed var spec: WorkloadSpec
        var number: UInt32
        var isWanted: Bool
        /// The scheduler's decision to run the instance on this host. Nil if an earlier release ran the instance locally, without
        /// a stored deployment order.
        var placement: InstanceSupervisor.PlacementDecision?
    }

    let paths: MeshPaths
    /// The number of the instance whose files the methods refer to.
    var number: UInt32 = 0

    /// Returns the files of the instance with this number.
    func forInstance(_ number: UInt32) -> ManagedInstanceFiles {
        ManagedInstanceFiles(paths: paths, number: number)
    }

    func directory(_ name: WorkloadName) -> String {
        paths.managedWorkloadDirectory(name) + (number == 0 ? "" : ".\(UInt64(number) + 1)")
    }
    func configurationPath(_ name: WorkloadName) -> String { directory(name) + "/config.yaml" }
    func launchRecordPath(_ name: WorkloadName) -> String { directory(name) + "/launch" }
    func exitNotificationFIFOPath(_ name: WorkloadName) -> String { directory(name) + "/exit" }

    /// Saves an instance's spec and config. No fsync is needed, because the scheduler assigns the instance again after a power
    /// loss. Unchanged files aren't rewritten, so that a full disk doesn't prevent an existing instance from running again.
    func saveSpecAndConfig(
        _ spec: WorkloadSpec, shouldRun isWanted: Bool, placement: InstanceSupervisor.PlacementDecision
    )
        throws(RunnerFailure)
    {
        let name = spec.workload
        try makePrivateDirectory(paths.managedDirectory)
        try makePrivateDirectory("\(paths.managedDirectory)/\(name.namespace)")
        try makePrivateDirectory(directory(name))
        let epoch: CBOR = placement.scope == .host ? .null : .unsigned(placement.epoch)
        let content = CBOR.array([
            .bytes(spec.encoded()), .bool(isWanted), epoch, .unsigned(placement.version),
        ])
        try performWriteOrThrowRunnerFailure(
            FileBytes.updateIfChanged(directory(name) + "/wish", with: content.encoded(), isDurable: false))
        try saveConfiguration(spec)
    }

    func saveConfiguration(_ spec: WorkloadSpec) throws(RunnerFailure) {
        try performWriteOrThrowRunnerFailure(
            FileBytes.updateIfChanged(
                configurationPath(spec.workload), with: spec.configuration, isDurable: false))
    }

    func removeInstanceDirectory(of name: WorkloadName) {
        let directory = directory(name)
        for file in FileBytes.entryNames(inDirectory: directory) { unlink("\(directory)/\(file)") }
        rmdir(directory)
        rmdir("\(paths.managedDirectory)/\(name.namespace)")
    }

    /// Stores the wait status of an instance that won't be restarted. Passing nil removes the stored status.
    func recordExitStatus(_ waitStatus: Int32?, of name: WorkloadName) {
        let path = directory(name) + "/end"
        guard let waitStatus, let boot = ManagedInstanceFiles.bootID else {
            unlink(path)
            return
        }
        // Ignore errors such as a full disk. If the exit status isn't saved, the next runner process may start the instance again.
        try? FileBytes.replace(path, with: Array("\(waitStatus) \(boot)".utf8))
    }

    /// Returns the exit that `recordExitStatus` has stored since the host booted, or nil if there is none.
    func storedExitStatus(of name: WorkloadName) -> LauncherExitResult? {
        let text = FileBytes.read(directory(name) + "/end", limit: 64, followsLink: false).map {
            String(decoding: $0, as: UTF8.self)
        }
        guard let parts = text?.split(separator: " "), parts.count == 2, let status = Int32(parts[0]),
            String(parts[1]) == ManagedInstanceFiles.bootID
        else { return nil }
        return LauncherExitResult(waitStatus: status, said: "")
    }

    private static var bootID: String? {
        FileBytes.read("/proc/sys/kernel/random/boot_id", limit: 64).map {
            String(decoding: $0.prefix(36), as: UTF8.self)
        }
    }

    /// Loads all stored instances. Unreadable ones are reported and left alone.
    func loadInstances(printError: (String) -> Void) -> [StoredInstance] {
        var found: [StoredInstance] = []
        for namespace in FileBytes.entryNames(inDirectory: paths.managedDirectory) {
            for name in FileBytes.entryNames(inDirectory: "\(paths.managedDirectory)/\(namespace)") {
                let path = "\(paths.managedDirectory)/\(namespace)/\(name)/wish"
                if var known = ManagedInstanceFiles.readStoredInstance(path) {
                    // A directory such as `web.2` holds instance 1, because the suffix counts from 1. Workload names contain no dots.
                    let parts = name.split(separator: ".")
                    if parts.count == 2, let number = UInt32(parts[1]), number > 1 {
                        known.number = number - 1
                    }
                    found.append(known)
                } else {
                    printError("cannot read \(path); it will be rewritten if the workload is still deployed")
                }
            }
        }
        return found
    }

    private static func readStoredInstance(_ path: String) -> StoredInstance? {
        guard let bytes = FileBytes.read(path, limit: Limits.runnerFrameBytesMaximum, followsLink: false),
            let fields = try? CBORFields(array: CBOR(canonical: bytes)),
            let spec = try? WorkloadSpec(canonical: fields.bytes(0)), let isWanted = fields[1]?.asBool
        else { return nil }
        var known = StoredInstance(spec: spec, number: 0, isWanted: isWanted)
        guard let version = fields[3]?.asUnsigned else { return known }
        if let epoch = fields[2]?.asUnsigned {
            known.placement = InstanceSupervisor.PlacementDecision(.domain, epoch: epoch, version: version)
        } else {
            known.placement = InstanceSupervisor.PlacementDecision(.host, epoch: 1, version: version)
        }
        return known
    }
}
