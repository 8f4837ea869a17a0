// A host of a DomainWorld: its disks, its faults, and its processes.

import Identity
import Runner
import Workloads

/// The disks of a host.
struct MachineDisks {
    /// The root file system, with the state directory.
    var system: SimulatedDisk
    /// The directory of the volumes.
    var data: SimulatedDisk
    let machine: UInt64
    /// When the host's node last saw each other host, in seconds since 1970.
    var seen: [String: Int] = [:]

    func image() -> MachineDisks {
        var copy: MachineDisks = self
        (copy.system, copy.data) = (system.image(), data.image())
        return copy
    }
}

/// A fault that strikes before a later rename or sync of a host.
struct Fuse {
    /// The number of renames and syncs that still succeed before the fault.
    var steps: Int
    let fault: () -> Void
}

final class DomainMachine {
    /// The examinations of the host's volumes.
    struct Examinations {
        /// The examinations that are looking at the volumes.
        var running: [SimulatedProcess] = []
        /// Until when each workload may start because its volumes have passed the gate.
        var admittedUntil: [WorkloadName: Int] = [:]
    }

    unowned let world: DomainWorld
    let name: String
    let index: Int
    var disks: MachineDisks { didSet { if disks.system !== oldValue.system { findMountPoints() } } }
    var runtime: SimulatedDisk
    /// The disk with the repository of backups, which all hosts mount.
    private let shared: SimulatedDisk
    /// The root of the file system that has `/proc`.
    var processFiles: SimulatedDisk
    var runnerProcess: SimulatedProcess?
    var startedRunner: (runner: Runner, process: SimulatedProcess)?
    var relayProcess: SimulatedProcess?
    var agent: SimulatedProcess?
    var volumeServer: SimulatedVolumeServer?
    /// The programs whose launchers haven't been reaped.
    var launched: [SimulatedProgram] = []
    var examinations = Examinations()
    /// The orders that the runner has yet to accept or refuse.
    var submissions: [OrderSubmission] = []
    var replica = StoreReplica()
    /// The store's end of its connection to the runner.
    weak var relay: SocketEnd?
    /// The volume that a person empties if its program restarts before that time.
    var cleanup: (volume: String, until: Int)?
    /// The disks at an earlier time.
    var image: MachineDisks
    /// Until then the data disk isn't mounted, and the directory below its mount point shows.
    var unmountedUntil: Int?
    private var mountPoints: (data: Inode?, runtime: Inode?, shared: Inode?)

    var isUp: Bool = false
    var bootsAt: Int = 0
    var fullUntil: Int = 0
    var fuse: Fuse?
    /// Hosts hear each other while they are on the same side.
    var side: Int = 0
    var cutUntil: Int = 0
    /// When the host last booted, or changed its side.
    var steadySince: Int = 0
    /// Whether the host runs 0.2.0, which drops lineages, machines and groups.
    var isEarlier: Bool = false
    /// A manager has revoked the host's key, so that no other host takes anything from it.
    var isRemoved: Bool = false
    /// How often the host has joined again. Each join gives it another key.
    var joins: Int = 0
    /// How far the host's wall clock is ahead, in seconds.
    var clockLead: Int = 0

    init(index: Int, _ disks: MachineDisks, shared: SimulatedDisk, in world: DomainWorld) {
        (name, self.index, self.world) = ("h\(index)", index, world)
        (self.disks, image, self.shared) = (disks, disks.image(), shared)
        (runtime, processFiles) = (world.makeDisk(), world.makeDisk())
        findMountPoints()
    }

    // MARK: Mounts

    private func findMountPoints() {
        let root: Inode = disks.system.root
        mountPoints = (root["state"]?["volumes"], root["run"], root["backups"])
    }

    var root: DiskPlace { DiskPlace(disk: disks.system, inode: disks.system.root) }

    func mounted(on inode: Inode) -> DiskPlace? {
        let disk: SimulatedDisk? =
            inode === mountPoints.data && unmountedUntil == nil
            ? disks.data
            : inode === mountPoints.runtime ? runtime : inode === mountPoints.shared ? shared : nil
        return disk.map { DiskPlace(disk: $0, inode: $0.root) }
    }

    func isLocal(_ disk: SimulatedDisk) -> Bool { disk === disks.system || disk === disks.data }

    /// The directory of the volumes, as the host's processes see it.
    var volumes: DiskPlace {
        guard unmountedUntil != nil, let below = mountPoints.data else {
            return DiskPlace(disk: disks.data, inode: disks.data.root)
        }
        return DiskPlace(disk: disks.system, inode: below)
    }

    /// The data disk, and the directory that it covers.
    var allVolumes: [Inode] { [disks.data.root] + [mountPoints.data].compactMap { $0 } }

    // MARK: Processes

    var runner: Runner? { startedRunner.flatMap { $0.process.isAlive ? $0.runner : nil } }

    var hasRelay: Bool { relay?.isEnded == false }

    var programs: [SimulatedProgram] { launched.filter(\.launcher.isAlive) }

    /// Whether the process is a daemon or a launcher, as opposed to a command or a job.
    func isLasting(_ process: SimulatedProcess) -> Bool {
        process.isStreaming
            || ([runnerProcess, relayProcess, agent, volumeServer?.process] + launched.map(\.launcher))
                .contains { $0 === process }
    }

    func isInUse(_ volumes: [String]) -> Bool {
        programs.contains { $0.spec.volumes.contains(where: volumes.contains) }
    }
}
