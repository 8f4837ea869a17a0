// Sockets of the mesh for a process that stays outside of it, since it needs the host's volumes and processes.
//
// A small workload makes the socket behind its sidecar, hands it over its channel, and lives until the channel is closed.

import CLinuxShims
import Glibc
import SidecarProtocol

final class VolumeSocket {
    /// No verb of the command's own.
    static let verb = "volume-socket"
    private static let port: UInt16 = 5_001
    private static let caller = "mesh/volume-call"

    let launch: ForwardLaunch
    private(set) var descriptor: Int32 = -1

    /// At which other hosts call this one: `mesh/volumes-HOST`.
    convenience init(listeningAs host: String, _ paths: MeshPaths) throws {
        let options = ["--serve", "\(VolumeSocket.port)", "--accept", VolumeSocket.caller]
        try self.init("mesh/volumes-\(host)", options, [], paths)
    }

    convenience init(calling host: String, _ paths: MeshPaths) throws {
        let callee = "volumes-\(host)"
        let port = VolumeSocket.port
        try self.init(
            VolumeSocket.caller, ["--call", "mesh/\(callee):\(port)"], ["\(callee).mesh:\(port)"], paths)
    }

    private init(_ name: String, _ options: [String], _ words: [String], _ paths: MeshPaths) throws {
        launch = try VolumeSocket.start(name, options, words, paths, tries: 3)
        var polled = pollfd(fd: launch.channel, events: Int16(POLLIN), revents: 0)
        var (byte, count, sender) = (UInt8(0), 0, pid_t(0))
        guard poll(&polled, 1, 20_000) == 1,
            mesh_receive(launch.channel, &byte, 1, &descriptor, 1, &count, &sender) == 1, count == 1
        else { throw Complaint("it doesn't answer", fix: "see mesh hosts") }
    }

    /// A launch fails while mesh's executables are being touched, as by an upgrade.
    private static func start(
        _ name: String, _ options: [String], _ words: [String], _ paths: MeshPaths, tries: Int
    ) throws -> ForwardLaunch {
        let command = ["--", try SnapshotWorker.program(), verb] + words
        let launch = try ForwardLaunch(["--name", name, "--join"] + options + command, in: paths)
        do { try launch.awaitRelay() } catch {
            launch.end()
            close(launch.complaints)
            guard tries > 1 else { throw error }
            return try start(name, options, words, paths, tries: tries - 1)
        }
        return launch
    }

    deinit {
        if descriptor >= 0 { close(descriptor) }
        launch.end()
        close(launch.complaints)
    }

    /// The workload's program.
    static func run(calling callee: String?) -> Never {
        mesh_send(STDIN_FILENO, [1] as [UInt8], 1, nil, 0)
        let socket = callee.map(dial) ?? BlobServer.listen(on: port)
        guard socket >= 0, mesh_send(STDIN_FILENO, [1] as [UInt8], 1, [socket], 1) == 1 else { exit(1) }
        close(socket)
        var byte: UInt8 = 0
        while read(STDIN_FILENO, &byte, 1) > 0 {}
        exit(0)
    }

    private static func dial(_ callee: String) -> Int32 {
        guard var address = RelayLoop.resolve(callee) else { return -1 }
        let socket = Glibc.socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
        let result = withUnsafePointer(to: &address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                connect(socket, $0, socklen_t(MemoryLayout<sockaddr_in>.size))
            }
        }
        return result == 0 ? socket : -1
    }
}
