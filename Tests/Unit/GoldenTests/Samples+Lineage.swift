// The lineages of volumes and the roles of mounts, in records, statuses, orders and messages.

import HostClient
import Identity
import Orders
import Placement
import Primitives
import Workloads

extension Samples {
    mutating func addLineage() throws {
        let point = VolumeVersion(epoch: 1, number: 2, nonce: 3)
        let lineage = with(VolumeLineage(id: 4, point: point)) {
            $0.recordOfferedVersion(point, to: "b")
            $0.recordConfirmedVersion(point, by: "b")
            $0.advanceVersion(nonce: 5)
            $0.recordOfferedVersion($0.point, to: "c")
        }
        try add("volume-marker", [lineage.marker])
        let records = bareAndFull(VolumeIdentityRecord()) {
            $0.lineage = lineage
            $0.marked = point
            $0.isMade = true
            $0.hadEntries = true
            $0.isSpool = true
            $0.location = "/srv/data"
            $0.chosenOver = 6
            $0.hold = .init(.behind, host: "b")
        }
        try add("lineage-record", records, item: \.item, read: VolumeIdentityRecord.init)
        let chosen = with(VolumeIdentityRecord()) { $0.wasChosen = true }
        try add("chosen-lineage-record", [chosen], item: \.item, read: VolumeIdentityRecord.init)
        let copy = with(VolumeRecord(volumes: ["shop/data"], epoch: 1)) {
            $0.source = "a"
            $0.lineages = ["shop/data": lineage]
        }
        let messages: [HostMessage] = [
            .offer(copy, digest: [1], processor: "amd64"), .drop(volume: "data", lineages: copy.lineages),
            .inventory,
            .accept(volume: "data", .empty), .returnToOrigin(volume: "data"), .findPaths(["/srv"]),
            .log(volume: "data", hasLineages: true),
        ]
        try add("lineage-message", messages)
        let status = with(HostStatus(host: "a", begun: 1)) {
            $0.details.lineages = ["shop/data": records[1]]
            $0.details.machine = 7
        }
        try add("lineage-status", [status], write: { $0.encoded() }, read: HostStatus.init(canonical:))
        let later = with(HostStatus(host: "a", begun: 1)) { $0.details.generation = 1 }
        try add("generation-status", [later], write: { $0.encoded() }, read: HostStatus.init(canonical:))
        try addMounts()
    }

    private mutating func addMounts() throws {
        let name = try WorkloadName(namespace: "shop", name: "db")
        let spec = with(WorkloadSpec(workload: name, configuration: [], source: "", directory: "/")) {
            let bind = with(Mount(.path("/srv/data/db"), at: "/db", program: "db")) {
                $0.volume = "bind-data-01020304"
                $0.subpath = "/db"
                $0.origin = with(Mount.OriginalDataLocation(host: "a", path: "/srv/data")) {
                    $0.isOptional = true
                }
            }
            $0.mounts = [
                bind, with(Mount(.image, at: "/data")) { $0.volume = "db_data" },
                with(Mount(.named("cache"), at: "/cache", isReadOnly: true)) { $0.role = .scratch },
            ]
            $0.volumes = ["shop/db_data"]
            $0.placement.data.homeMachine = 7
            $0.placement.data.exceptions.scratch = ["/cache"]
            $0.placement.data.exceptions.shared = ["/media"]
            $0.placement.data.exceptions.local = ["/library"]
        }
        try add("spec-with-mounts", [spec], write: { $0.encoded() }, read: WorkloadSpec.init(canonical:))
        try add("volume-examination", [VolumeCheckRequest(spec)])
    }
}

extension VolumeIdentityMarker: CanonicalFormat {}
extension VolumeCheckRequest: CanonicalFormat {}
