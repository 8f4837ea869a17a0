// The plan for the image whose files a launch's program sees.

import Primitives
import Workloads

struct ImagePlan {
    @Boxed private(set) var stored: StoredImage
    let program: ImageProgram
    let hostName: String
    var rights: ImageRights
    let isReadOnly: Bool
    let changes: ImageChanges
    let volumes: [MountedVolume]
    /// Unix sockets of the host that appear at the same paths inside.
    let sockets: [String]
    let devices: DevicePlan
    /// The variables that the configuration sets.
    let ownVariables: [String]
    /// Held for as long as the launcher lives, so that nobody removes the files under it.
    let lock: Int32
    /// Runs in place of the program.
    var transfer: FileTransfer?

    var hasManagedVolumes: Bool {
        volumes.contains { if case .kept = $0.source { true } else { false } }
    }

    func environment(hasState: Bool) -> [SystemText] {
        var variables = WorkloadEnvironment(program.environment.map { SystemText($0) })
        devices.extend(&variables, under: ownVariables)
        devices.addLibraries(to: &variables)
        variables.prepare(hasState: hasState, notifySocket: nil)
        return variables.variables
    }

    func refuseHiddenVolumes(_ masks: MaskPlan) throws(LaunchFailure) {
        for case .host(let path) in volumes.map(\.source) { try ImagePlan.refuse(hidden: path, masks) }
    }

    static func refuse(hidden path: String, _ masks: MaskPlan) throws(LaunchFailure) {
        guard masks.hides(path), !masks.binds.contains(where: { $0.target == path }) else { return }
        throw LaunchFailure(
            "cannot mount \(path) as a volume: it would bypass the sidecar or expose mesh's files",
            fix: "remove the volume; list Unix sockets that the program needs under \"sockets:\"")
    }
}

/// A volume that is mounted into an image's tree.
struct MountedVolume: Equatable {
    enum Source: Equatable {
        /// A directory that mesh keeps, and fills from the image when it is new.
        case kept(String)
        /// A real path of the host's.
        case host(String)
        /// A tmpfs with its size limit in bytes, or 0.
        case memory(UInt64)
    }

    let source: Source
    let target: String
    let isReadOnly: Bool
    /// A kept directory that begins empty, and that any user may write.
    var isScratch = false
    /// Whether the source lies inside a directory that a workload can write to. Its path was checked, and has no links.
    var isNested: Bool = false
    /// Whether later mounts of the host appear in it.
    var followsHost: Bool = false

    /// Where its files are for the launcher.
    var place: String? {
        switch source {
        case .kept(let directory): directory
        case .host(let path): path
        case .memory: nil
        }
    }
}
