// Queries about a host for the checks and the simulated user. The answers come from the host's runner and its disks.

import AgentLogic
import Identity
import Orders
import Placement
import Primitives
import Runner
import Workloads

extension DomainMachine {
    /// Asks the runner without its socket, so that no time passes. Use this only for requests that change nothing.
    private func ask(_ request: RunnerRequest) -> RunnerResponse? {
        runner.map { runner in world.onHost(self) { runner.executeRequest(request) } }
    }

    /// Empty while the host has no runner.
    var placed: DeployedWorkloadList {
        if case .placed(let list)? = ask(.placed) { list } else { DeployedWorkloadList() }
    }

    var works: [DeployedWorkloadList.PlacedWorkload] { placed.works }

    /// Whether the runner has read the domain's store.
    var isHeard: Bool { hasRelay && placed.isHeard }

    func order(of name: WorkloadName) -> PlacementOrder? {
        guard case .order(let bytes?)? = ask(.order(name)) else { return nil }
        return PlacementOrder(accepted: bytes)
    }

    func order(ofHost name: String) -> PlacementOrder? {
        let key: String = PlacementOrder.storeKey(ofHost: name)
        // All hosts' names have the same length, so only this key lies between the two.
        let before: String = String(key.dropLast()) + String(UnicodeScalar((key.utf8.last ?? 1) - 1))
        guard case .tell(key, let bytes)? = ask(.orderAfter(before)) else { return nil }
        return PlacementOrder(accepted: bytes)
    }

    var groups: [VolumeGroup] {
        VolumeGroup.groups(
            of: works.compactMap { work in
                guard case .run(let spec, let isStopped, let turn)? = order(of: work.workload)?.subject
                else { return nil }
                return VolumeGroup.Member(spec: spec, isStopped: isStopped, turn: turn)
            })
    }

    /// The domain as a user sees it on this host.
    var view: VolumePlacementView {
        var hosts: [HostStatusAndLiveness] = []
        if case .hosts(let all)? = ask(.hosts) {
            hosts = all.map {
                HostStatusAndLiveness(
                    hostStatus: try! HostStatus(canonical: $0.hostStatus), isAlive: $0.isAlive)
            }
        }
        return VolumePlacementView(placed, hosts: hosts, seen: disks.seen, now: world.wallSeconds)
    }

    // MARK: Records

    /// The records of the copies that have any of these volumes.
    func copyRecords(of names: [String]) -> [VolumeRecord] {
        let files: [String: Inode] = volumes.inode[".records"]?.current.entries ?? [:]
        var details = HostStatus.Details()
        details.volumeRecords = files.filter { !$0.key.contains(".") }.sorted { $0.key < $1.key }.compactMap {
            world.volumeRecord(in: $0.value.current.content)
        }
        return details.volumeCopies(containingAnyOf: names)
    }

    func lineageRecord(of volume: String) -> VolumeIdentityRecord? {
        let file: Inode? = disks.system.root["state"]?["lineage"]?["shop"]?[String(volume.dropFirst(5))]
        return file.flatMap { try? VolumeIdentityRecord(try CBOR(canonical: $0.current.content)) }
    }
}

extension DomainWorld {
    fileprivate func volumeRecord(in bytes: [UInt8]) -> VolumeRecord? {
        if decodedRecords[bytes] == nil {
            decodedRecords[bytes] = try? VolumeRecord(try CBOR(canonical: bytes))
        }
        return decodedRecords[bytes]
    }
}
