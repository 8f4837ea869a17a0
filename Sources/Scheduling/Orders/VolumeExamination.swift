// A runner's request to `mesh` to test a workload's volumes. Only `mesh` can read directories of an image's users.

import Identity
import Primitives
import Workloads

package struct VolumeExamination: Hashable, Sendable {
    package enum Occasion: String, Sendable {
        /// The workload is about to start. It does so after exit code 0.
        case start
        /// The same, for the first time since the runner began. The host may have booted from an older disk.
        case firstStart = "first-start"
        /// The workload runs, or has just ended, so its volumes are as its programs have left them.
        case use
        /// The workload was removed.
        case removal
    }

    /// The hidden command of `mesh`, whose argument is the occasion.
    package static let subcommand = "examine-volumes"
    /// The exit code for a volume that must not be used; its record has the reason.
    package static let heldCode: Int32 = 3
    /// The variable with the request.
    package static let variableName = "MESH_VOLUMES"

    /// As `NAMESPACE/NAME`; see `WorkloadSpec.dataVolumes`.
    package var volumes: [String]
    package var workload: WorkloadName
    package var mounts: [Mount]
    package var epoch: UInt64
    /// See `DataSettings`.
    package var homeMachine: UInt64
    package var isCopied: Bool
    package var isProtected: Bool
    /// Empty for an order that is for this host alone.
    package var home: String

    package init(_ spec: WorkloadSpec) {
        let data: DataSettings = spec.placement.data
        volumes = spec.dataVolumes
        workload = spec.workload
        mounts = spec.mounts.filter(\.isRedirected)
        epoch = data.epoch
        homeMachine = data.homeMachine
        isCopied = data.copies > 1 || data.takesOver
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
        workload = try fields.workload(0)
        volumes = try fields.texts(2)
        mounts = try fields.array(3).map(Mount.init)
        epoch = try fields.unsigned(4)
        homeMachine = try fields.unsigned(5)
        isCopied = fields.isTrue(6)
        isProtected = fields.isTrue(7)
        home = try fields.text(8)
    }
}
