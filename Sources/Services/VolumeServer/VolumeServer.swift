// `mesh volume-server`: serves the named volumes of one project to its workloads, through FUSE.
//
// Theory of operation
//
//   The first launch that needs the server starts it (`VolumeServerConnection`). Standard input is that launch's connection, and
//   standard output is a file that the launch has locked so that only one server runs. Later launches connect to the server's
//   socket. A launch keeps its connection open while it runs, and kills its programs if the server exits.
//
//   The main thread handles these connections, `FUSESession` handles the files, `SnapshotConnection` the snapshots, and
//   `JournalConnection` the synchronous copies. While no launch uses a volume, mesh may change the volume below the mount. The
//   kernel's caches are therefore dropped before the first use and after the last.

import CLinuxShims
import Glibc
import HostSupport
import Primitives
import SystemIO
import VolumeServerLogic
import Workloads

package struct VolumeServer {
    private static let idleMilliseconds: Int = 60_000

    private let mount: VolumeMount
    private let supervisor: SyncSupervisor
    private let listener: Int32
    private let signals: Int32
    /// The volumes that each launch uses, by the launch's connection.
    private var launches: [Int32: [String]] = [STDIN_FILENO: []]
    /// Whether a signal has asked the server to exit, and no launch has started since. A shutdown signals all processes at once, so
    /// the server exits only when the programs have stopped.
    private var isTerminating: Bool = false

    private var isUnused: Bool { launches.values.allSatisfy(\.isEmpty) }

    /// Runs the server if the arguments name its hidden subcommand.
    package static func runIfRequested(_ words: [String]) {
        guard words.count == 3, words[0] == VolumeServerPaths.subcommand else { return }
        do {
            var server = try VolumeServer(VolumeServerPaths(volumesDirectory: words[1], project: words[2]))
            server.serveLaunches()
        } catch {
            VolumeServerMessage.failed(what: error.what, fix: error.fix).send(to: STDIN_FILENO)
            exit(because: error.description)
        }
    }

    /// Logs the reason and exits, which makes every launch kill its programs.
    static func exit(because reason: String) -> Never {
        _ = FileBytes.write(Array("mesh: \(reason)\n".utf8), to: STDERR_FILENO)
        _exit(1)
    }

    private init(_ paths: VolumeServerPaths) throws(CommandError) {
        var terminating = sigset_t()
        sigemptyset(&terminating)
        for signal in [SIGTERM, SIGINT, SIGHUP] { sigaddset(&terminating, signal) }
        sigprocmask(SIG_BLOCK, &terminating, nil)
        signals = mesh_signal_descriptor(&terminating)
        // A write beyond the file size limit then fails with EFBIG, instead of ending the server.
        signal(SIGXFSZ, SIG_IGN)
        unlink(paths.socket)
        guard let socket = Socket.makeListening(at: paths.socket, .packets, backlog: 1_024, isBlocking: false)
        else {
            throw CommandError(
                "cannot listen at \(paths.socket): \(errorText(errno))", fix: "free disk space")
        }
        listener = socket
        mount = try VolumeMount(paths)
        supervisor = SyncSupervisor(paths, mount.session)
        mount.session.supervisor = supervisor
        Confinement.logFailures(Confinement.confineVolumeServerProcess())
        do {
            try mount.session.start()
            try supervisor.start()
        } catch {
            throw CommandError("cannot start the volume server: \(error)", fix: "raise the process limit")
        }
    }

    private mutating func serveLaunches() -> Never {
        var usedAt: Int = MonotonicTime.millisecondsExcludingSuspend()
        while true {
            var sources: [Poll.Source] = ([listener, signals] + launches.keys).map(Poll.Source.input)
            let wasUnused: Bool = isUnused
            let left: Int =
                usedAt + VolumeServer.idleMilliseconds - MonotonicTime.millisecondsExcludingSuspend()
            if wasUnused, left <= 0 { _exit(0) }
            Poll.wait(for: &sources, milliseconds: wasUnused ? left : -1)
            if !wasUnused { usedAt = MonotonicTime.millisecondsExcludingSuspend() }
            for source in sources.dropFirst(2) where source.isReady { readMessage(from: source.descriptor) }
            if sources[0].isReady { acceptLaunch() }
            var received = mesh_signal()
            if sources[1].isReady, mesh_read_signal(signals, &received) == 0 { isTerminating = true }
            if isTerminating, isUnused { _exit(0) }
        }
    }

    private mutating func acceptLaunch() {
        guard let connection = Socket.accept(from: listener)?.socket else {
            // If the server is out of descriptors, the listener stays readable.
            if errno != EAGAIN { usleep(100_000) }
            return
        }
        if Socket.peerIsOwnUserOrRoot(connection) { launches[connection] = [] } else { close(connection) }
    }

    private mutating func readMessage(from connection: Int32) {
        guard let bytes = Socket.receive(from: connection, atMost: VolumeServerMessage.bytesMaximum) else {
            dropCachesUnlessInUse(launches.removeValue(forKey: connection) ?? [])
            close(connection)
            return
        }
        guard !bytes.isEmpty else { return }
        switch try? VolumeServerMessage(canonical: bytes) {
        case .attach where !mount.isInPlace:
            // The launch starts a new server once this server has exited.
            if isUnused { _exit(0) }
            VolumeServerMessage.failed(
                what: "the project's volume directory was replaced while its volumes were in use",
                fix: "stop the project's services, and start them again"
            ).send(to: connection)
        case .attach(let volumes):
            let usable: [String: Bool] = supervisor.refresh()
            if let failed = volumes.first(where: { usable[$0] == false }) {
                return VolumeServerMessage.failed(
                    what: "a sync of the volume \(failed) has failed on this host's disk",
                    fix: "see mesh check"
                ).send(to: connection)
            }
            // A launch would follow a link out of the mount, and write past the journal.
            if let link = volumes.first(where: { name in mount.session.withJournals { $0.isLink(name) } }) {
                return VolumeServerMessage.failed(
                    what: "sync can't cover the volume \(link), which is a link",
                    fix: "move its files into the volume's own directory, or turn sync off"
                ).send(to: connection)
            }
            dropCachesUnlessInUse(volumes)
            launches[connection]? += volumes
            isTerminating = false
            VolumeServerMessage.attached.send(to: connection, descriptors: mount.namespaces)
        case .observe(let volumes) where launches[connection] == []:
            launches[connection] = nil
            SnapshotConnection.start(
                on: connection, volumes: volumes, launches: processes(using: volumes), mount.session)
        case .openJournal(let host, let volumes) where launches[connection] == []:
            launches[connection] = nil
            supervisor.refresh()
            JournalConnection.start(on: connection, host: host, volumes: volumes, mount.session)
        case .listLaunches(let volumes):
            VolumeServerMessage.launches(processes(using: volumes)).send(to: connection)
        case .listJournals(let volumes):
            VolumeServerMessage.journals(
                mount.session.withJournals { $0.coordinator.progress(ofSessionsWith: volumes) }
            ).send(to: connection)
        default:
            VolumeServerMessage.failed(
                what: "the running volume server doesn't support this request",
                fix: "stop the project's services, and start them after a minute"
            ).send(to: connection)
        }
    }

    private func processes(using volumes: [String]) -> [pid_t] {
        launches.filter { $0.value.contains(where: volumes.contains) }.keys.compactMap {
            Socket.peerCredentials(of: $0)?.process
        }
    }

    private func dropCachesUnlessInUse(_ volumes: [String]) {
        for volume in Set(volumes).subtracting(launches.values.joined()) {
            mount.session.dropCachedFiles(ofVolume: volume)
        }
    }
}
