// A connection from one of mesh's own jobs or commands to a project's volume server.

import Glibc
import HostSupport
import SystemIO
import VolumeServerLogic
import Workloads

package final class VolumeServerClient {
    private static let timeoutMilliseconds: Int = 10_000

    let socket: Int32
    /// The volumes' names without their namespace, as the server knows them.
    let names: [String]
    private(set) var hasFailed: Bool = false

    /// Returns nil if no server is running.
    ///
    /// - Parameter volumes: the names of volumes in one project, as `NAMESPACE/NAME`.
    package init?(of volumes: [String], _ paths: MeshPaths) {
        guard let path = volumes.first.map({ VolumeServerPaths(of: $0, paths).socket }),
            FileStatus(path) != nil,
            let socket = Socket.makeConnected(to: path, .packets, isBlocking: false)
        else { return nil }
        self.socket = socket
        names = volumes.map(VolumeServerPaths.shortName)
    }

    deinit { close(socket) }

    /// The server's process ID.
    package var process: pid_t { Socket.peerCredentials(of: socket)?.process ?? 0 }

    /// The sessions of the volumes, or nil if the server has exited.
    var journals: [JournalProgress]? {
        if case .journals(let journals) = request(.listJournals(volumes: names)) { journals } else { nil }
    }

    /// Returns the server's reply. After a failure no request is sent, because a late reply would be taken for the next one.
    func request(_ message: VolumeServerMessage) -> VolumeServerMessage? {
        guard !hasFailed, Socket.send(message.encoded(), to: socket),
            Poll.wait(for: .input(socket), milliseconds: VolumeServerClient.timeoutMilliseconds) == .ready,
            let bytes = Socket.receive(from: socket, atMost: VolumeServerMessage.bytesMaximum),
            let reply = try? VolumeServerMessage(canonical: bytes)
        else {
            hasFailed = true
            return nil
        }
        return reply
    }
}

/// The files in which this host's runner and volume servers keep the state of synchronous copies.
struct VolumeSyncFiles {
    let paths: MeshPaths

    func status(of volume: String) -> VolumeSyncStatus? {
        VolumeSyncStatus(file: FileBytes.read(VolumeServerPaths(of: volume, paths).status(of: volume)))
    }

    /// Returns whether any of the volumes, which are in one project, has `sync`.
    func isEnabled(forAnyOf volumes: [String]) -> Bool {
        guard let bytes = volumes.first.flatMap({ FileBytes.read(VolumeServerPaths(of: $0, paths).policy) }),
            let policy = try? VolumeSyncPolicy(canonical: bytes)
        else { return false }
        return volumes.map(VolumeServerPaths.shortName).contains(where: policy.isEnabled)
    }

    /// Returns the copies that have every acknowledged sync of all the volumes.
    func copiesInSync(of volumes: [String]) -> Set<SyncedCopy> {
        let lists: [Set<SyncedCopy>] = volumes.map { status(of: $0)?.copies ?? [] }
        return lists.reduce(lists.first ?? []) { $0.intersection($1) }
    }

    /// Returns whether a launch uses volumes with `sync` directly. The two kinds of launches would share no locks.
    func hasDirectLaunch(on volumes: [String]) -> Bool {
        guard isEnabled(forAnyOf: volumes) else { return false }
        let running: [pid_t] = VolumeWriterProcesses(of: volumes, in: paths, withReaders: true).launches
        guard let server = VolumeServerClient(of: volumes, paths),
            case .launches(let served) = server.request(.listLaunches(volumes: server.names))
        else { return !running.isEmpty }
        return !Set(served).isSuperset(of: running)
    }
}
