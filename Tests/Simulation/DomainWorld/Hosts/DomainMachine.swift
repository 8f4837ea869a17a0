// A host of a DomainWorld: its disks, its faults, and the memory of its runner and agent.

import Agent
import AgentLogic
import Identity
import Orders
import Placement
import Primitives
import Workloads

/// A host's replica of the domain's store.
struct StoreReplica {
    var orders: [String: (order: PlacementOrder, bytes: [UInt8])] = [:]
    var statuses: [String: HostStatus] = [:]
}

/// The disks of a host, with the runner's own files as values.
struct MachineDisks {
    /// The root file system, with the state directory.
    var system: SimulatedDisk
    /// The directory of the volumes.
    var data: SimulatedDisk
    let machine: UInt64
    var store = StoreReplica()
    var leases: [WorkloadName: LeaseRecord] = [:]
    /// When each volume was last in use, and when each host was last seen, in seconds since 1970.
    var uses: [String: UInt64] = [:]
    var seen: [String: Int] = [:]

    func image() -> MachineDisks {
        var copy: MachineDisks = self
        (copy.system, copy.data) = (system.image(), data.image())
        return copy
    }
}

final class DomainMachine {
    /// An instance that the runner has, whether or not its program may start.
    struct Instance {
        var spec: WorkloadSpec
        var launch: HostPlacer.Launch
        /// The lock of its launcher, while its program runs.
        var launcher: OpenFile?
        /// The directories that the program has mounted.
        var directories: [String: DiskPlace] = [:]
        /// The file of a bind that the program holds open, and the world's number at that moment.
        var openFile: (inode: Inode, since: Int)?
        /// Whether the volumes were examined since the program started.
        var isNoted: Bool = false
        /// The end of the lease, as the launch was told it.
        var deadline: MonotonicTime?
        /// The writes that the program acknowledges once they are synced.
        var pending: [Int] = []

        var isRunning: Bool { launcher != nil }
    }

    /// The examinations of one workload's volumes, as in the runner's `VolumeAdmission`.
    struct Examinations {
        var running: (process: SimulatedProcess, occasion: VolumeExamination.Occasion)?
        var queued: VolumeExamination?
        /// The request that has passed the gate, and until when the program may start by that.
        var passed: (request: VolumeExamination, until: Int)?
        var retriesAt: Int = 0
        var hasPassed: Bool = false

        var isRecording: Bool { queued != nil || running?.occasion == .use }

        /// Whether no program may start, and no examination looks at the volumes, in this second.
        func isIdle(at time: Int) -> Bool {
            passed?.until ?? 0 <= time && queued == nil
                && running.map { $0.occasion == .use && !$0.process.isRunnable } != false
        }
    }

    /// Everything that a boot starts again.
    struct Memory {
        var placer: HostPlacer
        /// Tells this run from all others.
        let run: UInt64
        /// The host decides nothing before it has read the store.
        let heardAt: Int
        var facts = HostPlacer.Facts()
        var isOutdated: Bool = true
        var surveysAt: Int = 0
        var surveyedRevision: Int = -1
        var store = StoreReplica()
        /// The revision of this host's store, and those of the others that it has merged.
        var revision: Int = 0
        var merged: [Int: Int] = [:]
        var works: [PlacedList.Work] = []
        var groups: [VolumeGroup] = []
        var instances: [WorkloadName: Instance] = [:]
        var examinations: [WorkloadName: Examinations] = [:]
        /// The volume that a person empties if its program restarts before that time.
        var cleanup: (volume: String, until: Int)?
        var leases: [WorkloadName: Lease] = [:]
        var neededLeases: [WorkloadName: Set<WorkloadName>] = [:]
        var leaseFacts: [WorkloadName: Lease.Facts] = [:]
        var areLeasesOutdated: Bool = true
        var heldVolumes: Set<String> = []
        /// The connections that wait for the runner's next revision, and the state that they have seen.
        var watchers: [SocketEnd] = []
        var watched: [Int] = []
        var watchedRevision: UInt64 = 1
        var jobs = VolumeJobs(DomainWorld.paths)
        var schedule = JobSchedule<AgentJob.Key>()
        /// The agent reconciles at its next turn.
        var isAgentDue: Bool = true
        var reconciledAt = MonotonicTime(nanoseconds: 0)
    }

    let name: String
    let index: Int
    var disks: MachineDisks { didSet { if disks.system !== oldValue.system { findMountPoints() } } }
    var runtime: SimulatedDisk
    /// The disk with the repository of backups, which all hosts mount.
    private let shared: SimulatedDisk
    var memory: Memory
    /// The disks at an earlier time.
    var image: MachineDisks
    /// Until then the data disk isn't mounted, and the directory below its mount point shows.
    var unmountedUntil: Int?
    private var mountPoints: (data: Inode?, runtime: Inode?, shared: Inode?)

    var isUp: Bool = false
    var bootsAt: Int = 0
    var fullUntil: Int = 0
    /// The host loses power before its next durable step but so many.
    var fuse: (steps: Int, seconds: Int)?
    /// Hosts hear each other while they are on the same side.
    var side: Int = 0
    var cutUntil: Int = 0
    /// When the host last booted, or changed its side.
    var steadySince: Int = 0
    /// Whether the host runs 0.2.0, which drops lineages, machines and groups.
    var isEarlier: Bool = false
    /// A manager has revoked the host's key, so that no other host takes anything from it.
    var isRemoved: Bool = false
    /// When the host last joined again, in milliseconds since 1970. Earlier removals mean its former key.
    var joinedAt: Int64 = 0
    /// How far the clock is ahead at the next boot, in milliseconds.
    var clockLead: UInt64 = 0

    init(index: Int, _ disks: MachineDisks, runtime: SimulatedDisk, shared: SimulatedDisk) {
        (name, self.index) = ("h\(index)", index)
        (self.disks, image, self.runtime, self.shared) = (disks, disks.image(), runtime, shared)
        memory = Memory(placer: HostPlacer(host: name, begun: 0), run: 0, heardAt: 0)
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

    // MARK: Memory

    func isInUse(_ volumes: [String]) -> Bool {
        memory.instances.values.contains { $0.isRunning && $0.spec.volumes.contains(where: volumes.contains) }
    }

    func order(of name: WorkloadName) -> PlacementOrder? {
        memory.store.orders[PlacementOrder.key(of: name)]?.order
    }
}
