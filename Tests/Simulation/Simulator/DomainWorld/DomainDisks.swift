// The disks of a host in a DomainWorld. A volume's content is a list of numbered writes.

import AgentLogic
import Identity
import Placement
import Workloads

struct VolumeDirectory {
    var writes: [Int] = []
    /// How many of the writes survive a loss of power.
    var synced = 0
    var marker: VolumeMarker?
    /// In seconds since 1970.
    var changedAt: UInt64

    var sighting: VolumeGate.Sighting { VolumeGate.Sighting(marker: marker, isEmpty: writes.isEmpty) }
}

/// `STATE/volumes`, which may be a disk of its own.
struct DataDisk {
    /// The writes of each volume, from one moment.
    typealias Content = [String: [Int]]

    var directories: [String: VolumeDirectory] = [:]
    var aside: [String: [[Int]]] = [:]
    var records: [String: VolumeRecord] = [:]
    var copies: [VolumeRecord] = []
    /// The content of each copy, by its volumes.
    var stores: [[String]: Content] = [:]
    /// The stores that an adoption has begun to unpack.
    var taken: [[String]: Content] = [:]
    /// By each group's volumes: the last pass of a move, and the host that has got it.
    var receipts: [[String]: (content: Content, host: String)] = [:]

    var allRecords: [VolumeRecord] { records.keys.sorted().compactMap { records[$0] } + copies }

    /// The newest first.
    func copies(of volumes: [String]) -> [VolumeRecord] {
        copies.filter { $0.volumes.contains(where: volumes.contains) }
            .sorted { ($0.epoch, $0.time) > ($1.epoch, $1.time) }
    }

    func content(of copy: VolumeRecord) -> Content? { stores[copy.volumes] ?? taken[copy.volumes] }

    func content(of volumes: [String]) -> Content {
        directories.filter { volumes.contains($0.key) }.mapValues(\.writes)
    }

    func copiedWrites(of volume: String) -> [[Int]] {
        copies(of: [volume]).compactMap { content(of: $0)?[volume] }
    }

    /// Everything from which a person could get writes of the volume back.
    func instances(of volume: String) -> [[Int]] {
        let held: [[Int]] = (Array(stores.values) + taken.values).compactMap { $0[volume] }
        return held + (aside[volume] ?? []) + (directories[volume].map { [$0.writes] } ?? [])
    }
}

/// A host's replica of the domain's store.
struct StoreReplica {
    var orders: [String: PlacementOrder] = [:]
    var statuses: [String: HostStatus] = [:]
}

/// The rest of `STATE`.
struct SystemDisk {
    let machine: UInt64
    var store = StoreReplica()
    var leases: [WorkloadName: LeaseRecord] = [:]
    var lineages: [String: LineageRecord] = [:]
    /// When each volume was last in use, and when each host was last seen, in seconds since 1970.
    var uses: [String: UInt64] = [:]
    var seen: [String: Int] = [:]
}
