// A host of a DomainWorld: its disks, its faults, and the memory of its runner and agent.

import AgentLogic
import Identity
import Placement
import Primitives
import Workloads

final class DomainMachine {
    /// An instance that the runner has, whether or not its program may start.
    struct Instance {
        var spec: WorkloadSpec
        var launch: HostPlacer.Launch
        var isRunning = false
        /// Whether the volumes were examined since the program began.
        var isNoted = false
        /// The end of the lease, as the launch was told it.
        var deadline: MonotonicTime?
        /// The writes that the program acknowledges once they are synced.
        var pending: [Int] = []
        /// The request that has passed the gate, and until when the program may start by that.
        var passed: (request: VolumeExamination, until: Int)?
        var examinesAt = 0
        /// Until when a first start waits for silent holders.
        var asksUntil: Int?
    }

    /// Everything that a boot begins again.
    struct Memory {
        var placer: HostPlacer
        /// Tells this run from all others.
        let run: UInt64
        /// The host decides nothing before it has read the store.
        let heardAt: Int
        var facts = HostPlacer.Facts()
        var isOutdated = true
        var surveysAt = 0
        var store = StoreReplica()
        /// The revision of this host's store, and those of the others that it has merged.
        var revision = 0
        var merged: [Int]
        var works: [PlacedList.Work] = []
        var groups: [VolumeGroup] = []
        var instances: [WorkloadName: Instance] = [:]
        /// The workloads whose volumes have passed the gate since the boot.
        var admitted: Set<WorkloadName> = []
        var leases: [WorkloadName: Lease] = [:]
        var neededLeases: [WorkloadName: Set<WorkloadName>] = [:]
        var leaseFacts: [WorkloadName: Lease.Facts] = [:]
        var areLeasesOutdated = true
        var heldVolumes: Set<String> = []
        var controller = VolumeController()
        var schedule = JobSchedule<VolumeJob>()
        /// A job has the lock of the host's own snapshots until then.
        var snapshotBusyUntil = 0
        /// See `MoveStop`.
        var resumptions: [PlacementOrder] = []
    }

    let name: String
    let index: Int
    var system: SystemDisk
    var data = DataDisk()
    var memory: Memory
    /// The disks at an earlier time.
    var image: (system: SystemDisk, data: DataDisk)
    /// The data disk while it isn't mounted; `data` is the directory below the mount point then.
    var unmounted: (disk: DataDisk, until: Int)?
    /// The directories that a mount has covered.
    var covered: [DataDisk] = []

    var isUp = false
    var bootsAt = 0
    var fullUntil = 0
    /// The host loses power before its next durable step but so many.
    var fuse: (steps: Int, seconds: Int)?
    /// Hosts hear each other while they are on the same side.
    var side = 0
    var cutUntil = 0
    /// When the host last booted, or changed its side.
    var steadySince = 0
    /// Whether the host runs 0.2.0, which drops lineages and machines.
    var isEarlier = false
    /// A manager has revoked the host's key, so that no other host takes anything from it.
    var isRemoved = false
    /// When the host last joined again, in milliseconds since 1970. Earlier removals mean its former key.
    var joinedAt: Int64 = 0
    /// How far the clock is ahead at the next boot, in milliseconds.
    var clockLead: UInt64 = 0

    init(index: Int, machine: UInt64, hosts: Int) {
        name = "h\(index)"
        self.index = index
        system = SystemDisk(machine: machine)
        image = (system, DataDisk())
        memory = Memory(
            placer: HostPlacer(host: name, begun: 0), run: 0, heardAt: 0,
            merged: Array(repeating: 0, count: hosts))
    }

    func isInUse(_ volumes: [String]) -> Bool {
        memory.instances.values.contains { $0.isRunning && $0.spec.volumes.contains(where: volumes.contains) }
    }

    func order(of name: WorkloadName) -> PlacementOrder? { memory.store.orders[PlacementOrder.key(of: name)] }

    /// As `LineageRecords.lineages(of:)`.
    func lineages(of volumes: [String]) -> [String: Lineage] {
        system.lineages.filter { volumes.contains($0.key) && $0.value.hold == nil }.compactMapValues(
            \.lineage)
    }
}
