// A runner's request that `mesh` check a workload's volumes, because only `mesh` can read directories owned by an image's users.

import Identity
import Primitives
import Workloads

package struct VolumeCheckRequest: Hashable, Sendable {
    package enum Trigger: String, Sendable {
        /// The workload is about to start, and does so only if the check exits with code 0.
        case start
        /// The workload is about to start, and no such check has passed since the runner started. The host may have booted from
        /// an older disk.
        case firstStart = "first-start"
        /// The workload is running or has just exited, so the volumes' content is what the workload's programs left there.
        case use
        /// The workload was removed.
        case removal
    }

    /// The hidden subcommand of `mesh` that performs the check. Its argument is the `Trigger`.
    package static let subcommand = "examine-volumes"
    /// The exit code with which the check reports that a volume must not be used. The reason is stored in the volume's metadata.
    package static let heldCode: Int32 = 3
    /// The environment variable that carries the encoded request.
    package static let variableName = "MESH_VOLUMES"

    /// The volumes to check, as `NAMESPACE/NAME`; see `WorkloadSpec.dataVolumes`.
    package var volumes: [String]
    package var workload: WorkloadName
    package var mounts: [Mount]
    package var epoch: UInt64
    /// `homeMachine` is the machine ID of the host that stores the volumes. The ID distinguishes that machine from another with
    /// the same host name. `isCopied` is true if the config requests copies or automatic failover. `isProtected` is true if it
    /// requests either of those, or backups.
    package var homeMachine: UInt64
    package var isCopied: Bool
    package var isProtected: Bool
    /// The name of the volumes' home host, or empty if the deployment order is only for this host.
    package var home: String

    package init(_ spec: WorkloadSpec) {
        let data: VolumeDataSettings = spec.placement.data
        volumes = spec.dataVolumes
        workload = spec.workload
        mounts = spec.mounts.filter(\.isBackedByImplicitVolume)
        epoch = data.epoch
        homeMachine = data.homeMachine
        isCopied = data.isCopied
        isProtected = data.isProtected
        home = spec.placement.home
    }

    package func encoded() -> [UInt8] {
        CBOR.array([
            .text(workload.namespace), .text(workload.name), .texts(volumes), .array(mounts.map(\.item)),
            .unsigned(epoch), .unsigned(homeMachine), .bool(isCopied), .bool(isProtected), .text(home),
        ]).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: try CBOR(canonical: bytes), of: "examination", atLeast: 9)
        workload = try fields.workloadName(0)
        volumes = try fields.texts(2)
        mounts = try fields.array(3).map(Mount.init)
        epoch = try fields.unsigned(4)
        homeMachine = try fields.unsigned(5)
        isCopied = fields.isTrue(6)
        isProtected = fields.isTrue(7)
        home = try fields.text(8)
    }
}
