// Everything needed to run a program from a container image: its files, volumes, devices and privileges.

import Primitives
import Workloads

struct ImageLaunchPlan {
    @Boxed private(set) var stored: StoredImage
    let program: ImageProgramStartSettings
    let hostName: String
    var rights: ImageProcessCredentials
    let isReadOnly: Bool
    let changes: ImageWritableLayer
    let volumes: [MountedVolume]
    /// The host's Unix sockets that are mounted at the same paths in the image.
    let sockets: [String]
    let devices: DeviceAccessPlan
    /// The environment variables that the workload's configuration sets.
    let ownVariables: [String]
    /// A lock that is held until the launcher exits, so that the image's files aren't deleted while in use.
    let lock: Int32
    /// The file transfer to run instead of the program, if any.
    var transfer: FileTransfer?

    var hasManagedVolumes: Bool {
        volumes.contains { if case .kept = $0.source { true } else { false } }
    }

    func programEnvironment(hasStateStore hasState: Bool) -> [OSString] {
        var variables = WorkloadEnvironment(program.environment.map { OSString($0) })
        devices.addCDIVariables(to: &variables, unlessSetIn: ownVariables)
        devices.appendDriverLibraryPaths(to: &variables)
        variables.applySandboxOverrides(hasState: hasState, notifySocket: nil)
        return variables.variables
    }

    func throwIfAnyVolumeIsMasked(by masks: PathMaskPlan) throws(LaunchFailure) {
        for case .host(let path) in volumes.map(\.source) {
            try ImageLaunchPlan.throwIfVolumePathIsMasked(path, by: masks)
        }
    }

    static func throwIfVolumePathIsMasked(_ path: String, by masks: PathMaskPlan) throws(LaunchFailure) {
        guard masks.isPathMasked(path), !masks.binds.contains(where: { $0.target == path }) else { return }
        throw LaunchFailure(
            "cannot mount \(path) as a volume: it would bypass the sidecar or expose mesh's files",
            fix: "remove the volume; list Unix sockets that the program needs under \"sockets:\"")
    }
}

/// A volume that is mounted into an image's tree.
struct MountedVolume: Equatable {
    enum Source: Equatable {
        /// A path that mesh manages. A volume directory is normally populated from the image on first use.
        case kept(String)
        /// A path on the host, with symlinks resolved.
        case host(String)
        /// A tmpfs with its size limit in bytes, or 0.
        case memory(UInt64)
    }

    let source: Source
    let target: String
    let isReadOnly: Bool
    /// Whether this is a mesh-managed directory that starts empty and is writable by all users.
    var isScratch = false
    /// Whether the source lies inside a directory that a workload can write to. The path was resolved and checked, so symlinks in
    /// it must not be followed later.
    var isNested: Bool = false
    /// Whether later mounts on the host propagate into the volume.
    var followsHost: Bool = false

    /// The host path of the volume's files, or nil for a tmpfs.
    var hostPath: String? {
        switch source {
        case .kept(let directory): directory
        case .host(let path): path
        case .memory: nil
        }
    }
}
