// A launch's connection to the volume server of its project. The first launch starts the server.
//
// Theory of operation
//
//   Only processes in the server's user namespace and its descendants may use the server's mount. For an ordinary user the server
//   has a user namespace of its own, so the workload's outer user namespace is created inside it. Root's server stays in the
//   launcher's user namespace. The launcher never changes its namespaces, so short-lived children enter those of the server.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import VolumeServerLogic
import Workloads

struct VolumeServerConnection {
    /// The environment variable that makes a launch use the server without `sync`. It is meant for tests, and isn't part of the interface.
    private static let variableName: String = "MESH_VOLUME_SERVER"
    private static let timeoutMilliseconds: Int = 30_000

    let paths: VolumeServerPaths
    /// The socket to the server, which closes when the server exits.
    let socket: Int32
    /// A detached clone of the server's mount.
    let tree: Int32
    /// The server's user namespace, or nil if that is the launcher's.
    let userNamespace: Int32?

    /// Returns nil if no volume of the images is to be served.
    init?(
        for images: [ImageLaunchPlan], project: String, _ meshPaths: MeshPaths, _ account: UnixAccount,
        _ programs: ExecutableLocator
    ) throws(LaunchFailure) {

        let paths = VolumeServerPaths(volumesDirectory: meshPaths.volumesDirectory, project: project)
        let volumes: [String] = images.flatMap(\.volumes).compactMap(paths.relativePath).map {
            String($0.prefix { $0 != "/" })
        }
        guard !volumes.isEmpty, try VolumeServerConnection.isServerNeeded(for: volumes, paths) else {
            return nil
        }
        try MeshDirectorySetup.createPrivateDirectory(
            paths.serversDirectory, owner: account.userID, overrideVariable: "MESH_STATE_DIR")
        let starter = VolumeServerStarter(paths: paths, account: account, programs: programs)
        let (socket, mounts, users) = try VolumeServerConnection.attach(volumes, starter)
        defer { close(mounts) }
        if account.userID == 0 { close(users) }
        self.paths = paths
        self.socket = socket
        userNamespace = account.userID == 0 ? nil : users
        tree = try VolumeServerConnection.cloneMount(paths, in: mounts, userNamespace: userNamespace)
    }

    /// Tells the runner that the server has exited, and returns the failure with which the launch ends.
    func reportExit() -> LaunchFailure {
        if let marker = MeshDirectorySetup.environmentVariable(VolumeSyncPolicy.serverExitVariableName) {
            try? FileBytes.overwrite(marker, with: [1])
        }
        return LaunchFailure(
            "the volume server of \(paths.project) exited, so the program was killed",
            fix: "see \(paths.log), and start the program again")
    }

    /// Makes the served volumes available in the calling process's mount namespace, at the paths that `servedPath` returns.
    func attachMount() throws(LaunchFailure) {
        try checked(
            mesh_move_mount(tree, paths.serversDirectory), "cannot mount the volumes of \(paths.project)")
        close(tree)
    }

    /// Returns the path of a volume in the attached mount, or nil if the volume isn't served.
    func servedPath(of volume: MountedVolume) -> String? {
        paths.relativePath(of: volume).map { "\(paths.serversDirectory)/\($0)" }
    }

    /// The volumes decide, not the config: a volume must be served if it has `sync`, or if another launch uses it through the server.
    private static func isServerNeeded(for volumes: [String], _ paths: VolumeServerPaths)
        throws(LaunchFailure) -> Bool
    {
        if MeshDirectorySetup.environmentVariable(variableName) == "1" { return true }
        if let bytes = FileBytes.read(paths.policy) {
            guard let policy = try? VolumeSyncPolicy(canonical: bytes) else {
                throw LaunchFailure(
                    "\(paths.policy) is damaged",
                    fix: "restart this host's mesh-runner, which rewrites the file")
            }
            if volumes.contains(where: policy.isEnabled) { return true }
        }
        guard access(paths.socket, F_OK) == 0,
            let socket = Socket.makeConnected(to: paths.socket, .packets, isBlocking: false)
        else { return false }
        defer { close(socket) }
        UnixSocketPacket.send(VolumeServerMessage.listLaunches(volumes: volumes).encoded(), to: socket)
        guard Poll.wait(for: .input(socket), milliseconds: timeoutMilliseconds) == .ready else { return true }
        guard case .packet(let packet) = UnixSocketPacket.receive(from: socket),
            case .launches(let launches) = try? VolumeServerMessage(canonical: packet.bytes)
        else { return false }
        return !launches.isEmpty
    }

    private static func attach(_ volumes: [String], _ starter: VolumeServerStarter) throws(LaunchFailure)
        -> (socket: Int32, mounts: Int32, users: Int32)
    {
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + timeoutMilliseconds
        // Retry, because another launch may be starting the server, or an idle server may be exiting.
        while case let left = deadline - MonotonicTime.millisecondsExcludingSuspend(), left > 0 {
            let running: Int32? = Socket.makeConnected(to: starter.paths.socket, .packets, isBlocking: false)
            guard let socket = running == nil ? try starter.startUnlessRunning() : running else {
                usleep(5_000)
                continue
            }
            UnixSocketPacket.send(VolumeServerMessage.attach(volumes: volumes).encoded(), to: socket)
            guard Poll.wait(for: .input(socket), milliseconds: left) == .ready else { break }
            if case .packet(let packet) = UnixSocketPacket.receive(from: socket) {
                switch try? VolumeServerMessage(canonical: packet.bytes) {
                case .attached where packet.descriptors.count >= 2:
                    return (socket, packet.descriptors[0], packet.descriptors[1])
                case .failed(let what, let fix): throw LaunchFailure(what, fix: fix)
                default: break
                }
            }
            close(socket)
            if running == nil { break }
        }
        throw LaunchFailure(
            "the volume server of \(starter.paths.project) doesn't respond", fix: "see \(starter.paths.log)")
    }

    private static func cloneMount(_ paths: VolumeServerPaths, in mounts: Int32, userNamespace: Int32?)
        throws(LaunchFailure) -> Int32
    {
        try ProgramSpawner.openDescriptorInChild("mount the volumes of \(paths.project)") {
            () throws(LaunchFailure) in
            if let userNamespace { try UserNamespace.enter(userNamespace) }
            try MountSetup.enterMountNamespace(mounts)
            return try checked(
                mesh_open_tree(paths.servedDirectory, 0), "cannot bind-mount \(paths.servedDirectory)")
        }
    }
}

extension VolumeServerPaths {
    /// Returns the path of the mount's source below the project's directory, or nil if the source lies elsewhere.
    fileprivate func relativePath(of volume: MountedVolume) -> String? {
        guard case .kept(let path) = volume.source, path.hasPrefix(servedDirectory + "/") else { return nil }
        return String(path.dropFirst(servedDirectory.count + 1))
    }
}
