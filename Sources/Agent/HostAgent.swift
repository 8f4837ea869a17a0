// `mesh host-agent`: answers other hosts, copies and backs up this host's volumes, and tends its sites. The runner starts it
// once there are other hosts, backups to make or sites to serve, and it ends with the runner.
//
// Theory of operation
//
//   It listens as `mesh/agent-HOST`, and compares the orders with this host's volumes when the runner's state changes, or
//   a job ends or is due. Each connection and each job has a process of its own, so that a slow disk or host holds up nothing else. All state is on the disk.

import AgentLogic
import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Placement
import Primitives
import Sites
import SystemIO
import Volumes
import Workloads

final class HostAgent {
    /// A hidden subcommand.
    static let subcommand = "host-agent"
    /// The shortest time between two looks.
    private static let lookMilliseconds = 2_000

    private let paths = MeshPaths.current()
    private var host = ""
    /// Nil while this host is alone.
    private var socket: HostSocket?
    private let caller = SharedCaller(.current())
    private var schedule = JobSchedule<AgentJob.Key>()
    /// The time of the last look, by the schedule's clock.
    private var scheduledAt = MonotonicTime.current()
    /// Each with a descriptor that has input once the job has ended.
    private var jobs: [pid_t: (key: AgentJob.Key, end: Int32)] = [:]
    private var watch: RevisionWatch?
    private var pace = LookPace(at: monotonicMilliseconds())
    private var connections: Set<pid_t> = []
    private let slots = RequestSlots()
    private var volumes = VolumeJobs(.current())
    private var troubles = DomainTroubles()

    static func run() -> Never {
        do { try HostAgent().serve() } catch { log("agent exiting", error) }
        exit(1)
    }

    /// The agent's listener, and the channel to the workload that provides it.
    private var descriptors: [Int32] { [socket?.descriptor ?? -1, socket?.launch.channel ?? -1] }

    private static func log(_ subject: String, _ error: any Error) {
        AgentLog.write("\(subject): \(CommandError(error))")
    }

    private func serve() throws {
        var (lookedAt, nextCheckAt) = (0, 0)
        while true {
            let sources: [Int32] =
                descriptors + [caller.requests, watch?.descriptor ?? -1] + jobs.values.map(\.end)
            var polled = sources.map(Poll.Source.input)
            Poll.wait(for: &polled, milliseconds: max(0, nextCheckAt - monotonicMilliseconds()))
            guard !polled[1].isReady else {
                throw CommandError("mesh/agent-\(host) exited", fix: "it will be restarted")
            }
            reap()
            if polled[0].isReady { accept() }
            if polled[2].isReady { caller.serveRequest() }
            if polled[3].isReady, watch?.waitForChange(milliseconds: 0) == true {
                pace.noteChange(at: monotonicMilliseconds())
            }
            nextCheckAt = min(nextCheckAt, nextLook(after: lookedAt))
            guard monotonicMilliseconds() >= nextCheckAt else { continue }
            (lookedAt, scheduledAt) = (monotonicMilliseconds(), .current())
            if watch?.isOpen != true { watch = RevisionWatch(paths) }
            _ = socket?.launch.drainStandardError()
            caller.releaseIfStale()
            // The host has left its domain.
            if socket != nil, ImageHost.ownName(paths) != host { return }
            do { try reconcile() } catch {
                HostAgent.log("volumes", error)
                pace.noteChange(at: lookedAt)
            }
            nextCheckAt = nextLook(after: lookedAt)
        }
    }

    private func nextLook(after lookedAt: Int) -> Int {
        let shortest: Int = HostAgent.lookMilliseconds
        if volumes.controller.isTakeoverPending || socket == nil && !host.isEmpty {
            return lookedAt + shortest / 4
        }
        guard !volumes.controller.isWaiting, watch?.isOpen == true else { return lookedAt + shortest }
        let untilJob: Int =
            schedule.next(after: scheduledAt).map { Int(($0 - scheduledAt).milliseconds) + 1 } ?? .max
        return lookedAt + max(shortest, min(untilJob, pace.pause(atLeast: shortest, at: lookedAt)))
    }

    // MARK: Processes

    private func accept() {
        guard let connection = Socket.acceptBlocking(from: descriptors[0]) else { return }
        defer { close(connection) }
        guard connections.count < RequestSlots.connectionsMaximum else { return }
        if let child = fork(
            "request from another host", { try RequestRouter(connection, paths).serve(in: slots) })
        {
            connections.insert(child)
        }
    }

    private func fork(_ subject: String, _ body: () throws -> Void) -> pid_t? {
        ChildProcess.fork(parentDeathSignal: SIGKILL) {
            for descriptor in descriptors + jobs.values.map(\.end) { close(descriptor) }
            watch = nil
            caller.enterJob()
            do { try body() } catch {
                HostAgent.log(subject, error)
                return 1
            }
            return 0
        }
    }

    /// Runs a job unless it runs, or has run a short time ago.
    private func start(_ job: AgentJob) {
        guard
            schedule.begin(
                job.key, retry: job.retry, interval: job.interval, pause: job.pause, at: .current())
        else { return }
        guard let process = fork(job.subject, job.body) else {
            return schedule.end(job.key, hasSucceeded: false, at: .current())
        }
        jobs[process] = (job.key, mesh_pidfd_open(process))
    }

    private func start(
        _ subject: String, retry: MonotonicTime.Duration = .seconds(15), _ body: @escaping () throws -> Void
    ) {
        start(AgentJob(subject, retry: retry, body))
    }

    private func reap() {
        var status: Int32 = 0
        while case let child = waitpid(-1, &status, WNOHANG), child > 0 {
            connections.remove(child)
            guard let (key, end) = jobs.removeValue(forKey: child) else { continue }
            close(end)
            schedule.end(key, hasSucceeded: status == 0, at: .current())
            // A volume's job may make the next one due.
            if case .volume = key { pace.noteChange(at: monotonicMilliseconds()) }
        }
    }

    // MARK: Jobs

    private func reconcile() throws {
        let paths: MeshPaths = paths
        let known = try VolumeGroup.known(paths)
        let hasSites = SiteAgent.isNeeded(paths)
        if hasSites { start("sites", retry: .seconds(0)) { try SiteAgent(paths).run() } }
        // The agent's queries would keep an idle runner alive.
        if !hasSites, DomainHosts.running(paths) == nil, known.allSatisfy(\.backups.isEmpty) {
            exit(0)
        }
        let own = ImageHost.ownName(paths)
        let domain: DomainHosts? = own == nil ? nil : DomainHosts.ofVolumes(paths)
        let view: VolumeView? = try domain?.volumeView()
        for job in volumes.wanted(for: known, domain, view) { start(job) }
        host = own ?? ""
        guard let domain, let own, let hosts = view?.hosts else { return }
        // Another name lets the job run at once, when an order has changed or an instance has moved.
        var hasher = Hasher()
        hasher.combine(try domain.placed().works.map(\.version))
        hasher.combine(hosts.map { Set($0.hostStatus.assignments.keys) })
        start("orders of earlier releases (\(UInt32(truncatingIfNeeded: hasher.finalize())))") {
            if let domain = DomainHosts.ofVolumes(paths) { try FrozenOrders.disarm(domain) }
            try FrozenOrders.setDirectoriesAside(paths)
        }
        if socket == nil, hosts.count > 1 { socket = try HostSocket(listeningAs: own, paths) }
        // An order that this host couldn't read before changes its refusals.
        hasher.combine(view?.status(of: own)?.refusals)
        start("project files (\(UInt32(truncatingIfNeeded: hasher.finalize())))") {
            ProjectStore(paths).sweep()
            try ProjectTransfer(paths).fetchMissing()
        }
        fetchImagesOfCopies()
        if let view { try troubles.note(known, view, domain) }
    }

    private func fetchImagesOfCopies() {
        let copies: [VolumeRecord] = VolumeRecords(paths: paths).all.filter(\.isCopy)
        let namespaces = Set(copies.flatMap(\.volumes).map { String($0.prefix { $0 != "/" }) })
        guard !namespaces.isEmpty else { return }
        start("the images of \(namespaces.sorted().joined(separator: ", "))") { [paths] in
            try StandbyImages.fetch(of: namespaces, paths)
        }
    }
}

/// The agent and its processes, which are hidden subcommands.
package enum AgentProcesses {
    package static func runIfNamed(_ words: [String]) {
        OrphanedChanges.runIfNamed(words)
        switch words.first {
        case HostAgent.subcommand: HostAgent.run()
        case HostSocket.subcommand: HostSocket.run(isCaller: words.count > 1)
        case SnapshotWorker.subcommand: SnapshotWorker.run(Array(words.dropFirst()))
        case VolumeExamination.subcommand: VolumeExaminer.run(Array(words.dropFirst()))
        case MeshPaths.ownFilesSubcommand: OwnFiles.markForReboot(Set(words.dropFirst()))
        case VolumeRecord.lastCopiesSubcommand: LastCopies.run()
        case MarkerAttribute.subcommand: MarkerAttribute.run(Array(words.dropFirst()))
        default: return
        }
    }
}
