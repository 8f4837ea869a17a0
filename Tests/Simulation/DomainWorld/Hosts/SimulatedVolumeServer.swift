// A host's volume server, without FUSE. The journals, their connections and the status files are handled by the product's code.

import Glibc
import Primitives
import SystemIO
import VolumeServer
import VolumeServerLogic
import Workloads

final class SimulatedVolumeServer: JournaledRequestHandler, @unchecked Sendable {
    private static let paths = VolumeServerPaths(of: "shop", DomainWorld.paths)
    private static let idleMilliseconds: Int = 60_000

    private unowned let world: DomainWorld
    private unowned let host: DomainMachine
    private(set) weak var process: SimulatedProcess?
    /// Rises each time that the server has read the policy.
    private(set) var refreshes: Int = 0
    var programs: [SimulatedProgram] = []

    private let journals = VolumeJournals(directory: -1)
    private var clients: [Int32] = []
    private var connections: [JournalConnection] = []
    /// When the freeze of each snapshot's connection ends.
    private var freezes: [Int32: Int] = [:]
    private var observed: [Int32: [String]] = [:]
    private var requests: [SimulatedProgram] = []
    /// The program and the volume of each write that hasn't been answered.
    private var writers: [UInt64: (program: SimulatedProgram, volume: String)] = [:]

    init(on host: DomainMachine) {
        (world, self.host) = (host.world, host)
        let process: SimulatedProcess = world.start(
            "volume server", on: host, origin: .init(.other, at: world.time)
        ) { [self] in serve(as: $0) }
        process.atEnd.append { [self] in
            for program in programs { program.exitCode = program.exitCode ?? DomainWorld.launchFailure }
            (programs, requests, writers, connections) = ([], [], [:], [])
        }
        self.process = process
    }

    func requestWrites(of program: SimulatedProgram) {
        if program.pending.isEmpty, !requests.contains(where: { $0 === program }) { requests.append(program) }
    }

    /// The real server notices a new volume when the launcher looks it up.
    func noteCreation(of volume: String) {
        journals.coordinator.invalidate(VolumeServerPaths.shortName(of: volume))
    }

    func withJournals<Value: Sendable>(_ body: (VolumeJournals) -> Value) -> Value {
        if world.defect == .ignoresVouchedCopies {
            var policy = VolumeSyncPolicy()
            for name in journals.coordinator.trackedVolumes {
                policy.volumes[name] = .init(world.scenario.sync)
            }
            journals.coordinator.update(written: [:], policy: policy)
            send(journals.takePassedReplies())
        }
        return body(journals)
    }

    func send(_ replies: [WaitingReply]) { for reply in replies { answer(reply.request) } }

    func fail(_ replies: [WaitingReply]) { preconditionFailure("no simulated thread is checked for signals") }

    private func answer(_ request: UInt64) {
        guard let (program, volume) = writers.removeValue(forKey: request), let process, process.isAlive,
            program.launcher.isAlive
        else { return }
        program.pending.removeAll { $0 == request }
        process.outside { world.acknowledgeSyncedWrite(Int(request), of: volume, on: host) }
    }

    // MARK: The server's process

    private func serve(as process: SimulatedProcess) -> Int32 {
        let paths: VolumeServerPaths = SimulatedVolumeServer.paths
        unlink(paths.socket)
        guard case let lock = open(paths.lock, O_RDONLY | O_CREAT, 0o600), lock >= 0,
            flock(lock, LOCK_EX) == 0,
            let listener = Socket.makeListening(at: paths.socket, .packets, backlog: 16, isBlocking: false)
        else { return 1 }
        let supervisor = SyncSupervisor(paths, self)
        var (usedAt, refreshAt): (Int, Int) = (world.milliseconds, 0)
        while process.isAlive, world.milliseconds - usedAt < SimulatedVolumeServer.idleMilliseconds {
            programs.removeAll { !$0.launcher.isAlive }
            if !programs.isEmpty { usedAt = world.milliseconds }
            if world.milliseconds >= refreshAt {
                supervisor.refresh()
                (refreshes, refreshAt) = (refreshes + 1, world.milliseconds + 250)
            }
            while let client = Socket.accept(from: listener)?.socket {
                process.files[client]?.socket?.isBlocking = false
                clients.append(client)
            }
            for client in clients where Poll.hasInput(client) { readMessage(from: client) }
            for connection in connections where Poll.hasInput(connection.socket) && !connection.receive() {
                connections.removeAll { $0.socket == connection.socket }
                close(connection.socket)
            }
            freezes = freezes.filter { $0.value > world.milliseconds }
            while freezes.isEmpty, process.isAlive, let program = requests.popLast() {
                write(by: program, as: process)
            }
            let sockets: [SocketEnd] = ([listener] + clients + connections.map(\.socket)).compactMap {
                process.files[$0]?.socket
            }
            process.wait(milliseconds: max(1, refreshAt - world.milliseconds)) { [unowned self] in
                sockets.contains(where: \.hasInput) || !requests.isEmpty && freezes.isEmpty
            }
        }
        return 0
    }

    private func readMessage(from client: Int32) {
        let reply: VolumeServerMessage
        switch Socket.receive(from: client).flatMap({ try? VolumeServerMessage(canonical: $0) }) {
        case .observe(let volumes), .listLaunches(let volumes):
            observed[client] = volumes
            reply = .launches(
                programs.filter {
                    $0.spec.volumes.map(VolumeServerPaths.shortName).contains(where: volumes.contains)
                }.map(\.launcher.id))
        case .listJournals(let volumes):
            reply = .journals(journals.coordinator.progress(ofSessionsWith: volumes))
        case .takeChanges: reply = .changes(nil)
        case .freeze(let milliseconds):
            freezes[client] = world.milliseconds + milliseconds
            journals.flush()
            reply = .frozen(journals.coordinator.progress(ofSessionsWith: observed[client] ?? []))
        case .thaw: reply = .thawed(wasFrozen: freezes.removeValue(forKey: client) ?? 0 > world.milliseconds)
        case .openJournal(let other, let volumes):
            clients.removeAll { $0 == client }
            guard let connection = JournalConnection(on: client, host: other, volumes: volumes, self) else {
                _ = close(client)
                return
            }
            return connections.append(connection)
        default:
            clients.removeAll { $0 == client }
            freezes[client] = nil
            _ = close(client)
            return
        }
        _ = Socket.send(reply.encoded(), to: client)
    }

    /// Appends a write to each of the program's volumes, and syncs it.
    private func write(by program: SimulatedProgram, as process: SimulatedProcess) {
        for (volume, place) in program.directories.sorted(by: { $0.key < $1.key }) {
            guard process.isAlive, program.launcher.isAlive, program.exitCode == nil, !world.isFull(host)
            else { return }
            let (name, size): (String, Int?) = (
                VolumeServerPaths.shortName(of: volume), place.inode[WriteLog.fileName]?.current.content.count
            )
            process.outside { world.makeWrite(by: program, to: volume, at: place) }
            guard let file = place.inode[WriteLog.fileName], let write = program.pending.last.map(UInt64.init)
            else { return }
            writers[write] = (program, volume)
            journals.append(in: name) {
                let creation: [JournalRecord] = [
                    .create(file.number, file.recorded, target: []),
                    .addName(file.number, directory: place.inode.number, name: Array(WriteLog.fileName.utf8)),
                    .status(place.inode.number, place.inode.recorded),
                ]
                return (size == nil ? creation : []) + [
                    .status(file.number, file.recorded),
                    .write(
                        file.number, offset: size ?? 0, bytes: Array(file.current.content[(size ?? 0)...])),
                ]
            }
            let barrier: SyncBarrier = journals.barrierForSync(of: name)
            process.outside { world.burnFuse(of: host) }
            guard process.isAlive else { return }
            place.disk.sync(file)
            if !journals.holdBack(
                UnsafeRawBufferPointer(start: nil, count: 0), behind: barrier, request: write, thread: 0)
            {
                answer(write)
            }
        }
    }
}

extension Inode {
    fileprivate var recorded: JournalRecord.Status {
        JournalRecord.Status(
            mode: mode, user: 0, group: 0, modified: UInt64(current.modified), size: current.content.count)
    }
}

extension DomainWorld {
    /// Connects the program to the host's volume server if its volumes have `sync`, and starts that server if needed.
    ///
    /// - Returns: false if the server has failed to start.
    func attachIfServed(_ program: SimulatedProgram) -> Bool {
        let (launcher, host): (SimulatedProcess, DomainMachine) = (program.launcher, program.launcher.host)
        guard scenario.sync.isEnabled,
            let bytes = FileBytes.read(VolumeServerPaths(of: "shop", DomainWorld.paths).policy),
            let policy = try? VolumeSyncPolicy(canonical: bytes),
            program.spec.volumes.map(VolumeServerPaths.shortName).contains(where: policy.isEnabled)
        else { return true }
        if host.volumeServer?.process?.isAlive != true {
            host.volumeServer = launcher.outside { SimulatedVolumeServer(on: host) }
        }
        guard let server = host.volumeServer else { return false }
        server.programs.append(program)
        program.server = server
        let refreshes: Int = server.refreshes
        launcher.wait { server.refreshes > refreshes + 1 || server.process?.isAlive != true }
        return server.process?.isAlive == true
    }
}
