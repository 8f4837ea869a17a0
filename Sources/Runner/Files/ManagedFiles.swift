// The instances of this host, on the disk: a folder for each workload, and one for each further instance (`web.2`).
//
//   spec          the spec, whether it is wanted now, and by which decision it is here; replaced as a whole
//   config.yaml   the config file that mesh-launch is given, as in the spec
//   launch        the process that runs by it (see LaunchRecord)
//   output        what mesh-launch writes (see Output)
//   end           how it ended, where it isn't started again before the next boot
//   time          up to when its schedule was followed, in milliseconds since 1970

import Glibc
import Primitives
import SidecarProtocol

struct ManagedFiles {
    /// What is known of one at a runner's start.
    struct Known {
        var spec: WorkloadSpec
        var number: UInt32
        var isWanted: Bool
        /// Nil where an earlier release kept it on this host alone, without an order.
        var placement: InstanceSupervisor.Placement?
    }

    let paths: MeshPaths
    /// The instance that a name means here.
    var number: UInt32 = 0

    /// The same for one instance.
    func at(_ number: UInt32) -> ManagedFiles { ManagedFiles(paths: paths, number: number) }

    func folder(_ name: WorkloadName) -> String {
        paths.keptFolder(name) + (number == 0 ? "" : ".\(UInt64(number) + 1)")
    }
    func configuration(_ name: WorkloadName) -> String { folder(name) + "/config.yaml" }
    func launch(_ name: WorkloadName) -> String { folder(name) + "/launch" }

    /// Not synced: after a loss of power the placer assigns it anew. Unchanged files are left alone, so that a full disk
    /// keeps nothing that has run before from running again.
    func save(_ spec: WorkloadSpec, isWanted: Bool, by placement: InstanceSupervisor.Placement)
        throws(RunnerFailure)
    {
        let name = spec.workload
        try OwnFile.makeFolder(paths.keptFolder)
        try OwnFile.makeFolder("\(paths.keptFolder)/\(name.namespace)")
        try OwnFile.makeFolder(folder(name))
        let epoch: CBOR = placement.scope == .host ? .null : .unsigned(placement.epoch)
        let content = CBOR.array([
            .bytes(spec.encoded()), .bool(isWanted), epoch, .unsigned(placement.version),
        ])
        try OwnFile.update(folder(name) + "/wish", content.encoded(), isSynced: false)
        try saveConfiguration(spec)
    }

    func saveConfiguration(_ spec: WorkloadSpec) throws(RunnerFailure) {
        try OwnFile.update(configuration(spec.workload), spec.configuration, isSynced: false)
    }

    func remove(_ name: WorkloadName) {
        let folder = folder(name)
        for file in OwnFile.list(folder) { unlink("\(folder)/\(file)") }
        rmdir(folder)
        rmdir("\(paths.keptFolder)/\(name.namespace)")
    }

    /// Keeps the wait status of a run that is followed by no other; nil for one that has begun.
    func note(_ waitStatus: Int32?, of name: WorkloadName) {
        let path = folder(name) + "/end"
        guard let waitStatus, let boot = ManagedFiles.boot else {
            unlink(path)
            return
        }
        // Where there is no room, it runs again once another runner begins.
        try? OwnFile.replace(path, Array("\(waitStatus) \(boot)".utf8))
    }

    /// How it ended, since the host began.
    func end(of name: WorkloadName) -> ProcessEnd? {
        let text = OwnFile.read(folder(name) + "/end", atMost: 64).map { String(decoding: $0, as: UTF8.self) }
        guard let parts = text?.split(separator: " "), parts.count == 2, let status = Int32(parts[0]),
            String(parts[1]) == ManagedFiles.boot
        else { return nil }
        return ProcessEnd(waitStatus: status, said: "")
    }

    private static var boot: String? {
        OwnFile.read("/proc/sys/kernel/random/boot_id", atMost: 64).map {
            String(decoding: $0.prefix(36), as: UTF8.self)
        }
    }

    /// All that was wanted; what can't be read is told and left alone.
    func load(complain: (String) -> Void) -> [Known] {
        var found: [Known] = []
        for namespace in OwnFile.list(paths.keptFolder) {
            for name in OwnFile.list("\(paths.keptFolder)/\(namespace)") {
                let path = "\(paths.keptFolder)/\(namespace)/\(name)/wish"
                if var known = ManagedFiles.read(path) {
                    // The part behind the point, which no name has, counts from 1.
                    let parts = name.split(separator: ".")
                    if parts.count == 2, let number = UInt32(parts[1]), number > 1 {
                        known.number = number - 1
                    }
                    found.append(known)
                } else {
                    complain("\(path) can't be read; it is written again where an order names it")
                }
            }
        }
        return found
    }

    private static func read(_ path: String) -> Known? {
        guard let bytes = OwnFile.read(path, atMost: Limits.runnerFrameBytesMaximum),
            case .array(let parts)? = try? CBOR(canonical: bytes), parts.count >= 2,
            case .bytes(let content) = parts[0], case .bool(let isWanted) = parts[1],
            let spec = try? WorkloadSpec(canonical: content)
        else { return nil }
        var known = Known(spec: spec, number: 0, isWanted: isWanted)
        guard parts.count >= 4, case .unsigned(let version) = parts[3] else { return known }
        if case .unsigned(let epoch) = parts[2] {
            known.placement = InstanceSupervisor.Placement(.domain, epoch: epoch, version: version)
        } else {
            known.placement = InstanceSupervisor.Placement(.host, epoch: 1, version: version)
        }
        return known
    }
}
