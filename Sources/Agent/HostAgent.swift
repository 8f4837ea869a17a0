// `mesh host-agent`: answers other hosts, copies and backs up this host's volumes, and tends its sites. The runner starts it
// once there are other hosts, backups to make or sites to serve, and it ends with the runner.
//
// Theory of operation
//
//   It listens as `mesh/agent-HOST`, and compares the orders with this host's volumes every two seconds. Each connection
//   and each job has a process of its own, so that a slow disk or host holds up nothing else. All state is on the disk.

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
    private static let lookMilliseconds = 2_000
    private static let renewalMilliseconds = 60_000
    private static let retryMilliseconds = 15_000
    private static let backupRetryMilliseconds = 600_000
    private static let connectionsMaximum = 32

    private struct Job {
        var process: pid_t?
        /// By `monotonicMilliseconds`.
        var due: Int
        /// The wait after a failure.
        let retry: Int
    }

    private let paths = MeshPaths.current()
    private var host = ""
    /// Nil while this host is alone.
    private var socket: HostSocket?
    private let caller = SharedCaller(.current())
    private var jobs: [String: Job] = [:]
    private var connections: Set<pid_t> = []
    /// Since when each `HomeChange` has been due, by its title.
    private var takeovers: [String: Int] = [:]
    /// Whether a takeover may be near, which is worth more frequent checks.
    private var isTakeoverPending = false

    static func run() -> Never {
        do { try HostAgent().serve() } catch { log("the agent has ended", error) }
        exit(1)
    }

    /// The agent's listener, and the channel to the workload that provides it.
    private var descriptors: [Int32] { [socket?.descriptor ?? -1, socket?.launch.channel ?? -1] }

    private static func log(_ subject: String, _ error: any Error) {
        AgentLog.write("\(subject): \(CommandError(error))")
    }

    private func serve() throws {
        var nextCheckAt = 0
        while true {
            var polled = (descriptors + [caller.requests]).map(Poll.Source.input)
            Poll.wait(for: &polled, milliseconds: max(0, nextCheckAt - monotonicMilliseconds()))
            guard !polled[1].isReady else {
                throw CommandError("mesh/agent-\(host) has ended", fix: "it is started again")
            }
            reap()
            if polled[0].isReady { accept() }
            if polled[2].isReady { caller.serveRequest() }
            guard monotonicMilliseconds() >= nextCheckAt else { continue }
            nextCheckAt = monotonicMilliseconds() + HostAgent.lookMilliseconds
            _ = socket?.launch.drainStandardError()
            caller.releaseIfStale()
            // The host has left its domain.
            if socket != nil, ImageHost.ownName(paths) != host { return }
            do { try reconcile() } catch { HostAgent.log("volumes", error) }
            if isTakeoverPending || socket == nil && !host.isEmpty {
                nextCheckAt -= HostAgent.lookMilliseconds * 3 / 4
            }
        }
    }

    // MARK: Processes

    private func accept() {
        guard let connection = Socket.acceptBlocking(from: descriptors[0]) else { return }
        defer { close(connection) }
        guard connections.count < HostAgent.connectionsMaximum else { return }
        if let child = fork("a call of another host", { try RequestRouter(connection, paths).serve() }) {
            connections.insert(child)
        }
    }

    private func fork(_ subject: String, _ body: () throws -> Void) -> pid_t? {
        ChildProcess.fork(parentDeathSignal: SIGKILL) {
            for descriptor in descriptors { close(descriptor) }
            caller.enterJob()
            do { try body() } catch {
                HostAgent.log(subject, error)
                return 1
            }
            return 0
        }
    }

    /// Runs a job unless it runs, or has run within the last minute.
    private func start(_ name: String, retry: Int = retryMilliseconds, _ body: () throws -> Void) {
        let now = monotonicMilliseconds()
        if let job = jobs[name], job.process != nil || now < job.due { return }
        jobs[name] = Job(
            process: fork(name, body),
            due: now + HostAgent.renewalMilliseconds - HostAgent.lookMilliseconds, retry: retry)
    }

    private func reap() {
        var status: Int32 = 0
        while case let child = waitpid(-1, &status, WNOHANG), child > 0 {
            connections.remove(child)
            guard let (name, job) = jobs.first(where: { $0.value.process == child }) else { continue }
            jobs[name] = Job(
                process: nil, due: status == 0 ? job.due : monotonicMilliseconds() + job.retry,
                retry: job.retry)
        }
        jobs = jobs.filter { $0.value.process != nil || $0.value.due > monotonicMilliseconds() }
    }

    // MARK: Decisions

    private func reconcile() throws {
        let known = try VolumeGroup.known(paths)
        let hasSites = SiteAgent.isNeeded(paths)
        if hasSites { start("sites", retry: 0) { try SiteAgent(paths).run() } }
        // The agent's queries would keep an idle runner alive.
        if !hasSites, DomainHosts.running(paths) == nil, known.allSatisfy(\.backups.isEmpty) {
            exit(0)
        }
        let own = ImageHost.ownName(paths)
        for group in known where group.home.isEmpty || group.home == own {
            guard let backup = ScheduledBackup(group, paths), backup.isDue else { continue }
            start(backup.name, retry: HostAgent.backupRetryMilliseconds) { try backup.run(isForced: false) }
        }
        for group in known where socket != nil && BackupKey.isMissing(for: group, paths) {
            start("the key of \(group.title)") { try BackupKey.needed(for: group, paths) }
        }
        host = own ?? ""
        guard let domain = DomainHosts.ofVolumes(paths), let own else { return }
        let hosts = try domain.all()
        try takeOver(known.filter { !$0.home.isEmpty }, hosts, domain)
        // Another name lets the job run at once, when an order has changed or an instance has moved.
        var hasher = Hasher()
        hasher.combine(try domain.placed().works.map(\.version))
        hasher.combine(hosts.map { Set($0.hostStatus.assignments.keys) })
        start("frozen files (\(UInt32(truncatingIfNeeded: hasher.finalize())))") {
            if let domain = DomainHosts.ofVolumes(paths) { try FrozenOrders.disarm(domain) }
            try FrozenOrders.setDirectoriesAside(paths)
        }
        if socket == nil, hosts.count > 1 { socket = try HostSocket(listeningAs: own, paths) }
        try reconcile(at: known.filter { !$0.home.isEmpty }, hosts)
    }

    private func takeOver(_ groups: [VolumeGroup], _ hosts: [DomainHosts.Host], _ domain: DomainHosts) throws
    {
        let now = monotonicMilliseconds()
        let before = takeovers
        takeovers = [:]
        isTakeoverPending = groups.contains { group in
            group.takesOver && hosts.contains { $0.hostStatus.host == group.home && !$0.isAlive }
        }
        for group in groups {
            guard let takeover = try HomeChange(group, hosts, domain) else { continue }
            let since = before[takeover.title] ?? now
            takeovers[takeover.title] = since
            guard now - since >= takeover.waitMilliseconds else { continue }
            start(takeover.title, retry: HostAgent.lookMilliseconds) {
                if let line = try takeover.carryOut(paths) { AgentLog.write(line) }
            }
        }
    }

    private func reconcile(at groups: [VolumeGroup], _ hosts: [DomainHosts.Host]) throws {
        let records = VolumeRecords(paths: paths)
        for group in groups {
            if group.home == host {
                try reconcileHomeVolumes(group, hosts, records)
            } else if FormerHome.isSuperseded(group, hosts, paths) {
                start("the former data of \(group.title)") { try FormerHome.retire(group, paths) }
            }
        }
        let namespaces = Set(
            records.all.filter(\.isCopy).flatMap(\.volumes).map { String($0.prefix { $0 != "/" }) })
        if !namespaces.isEmpty {
            start("the images of \(namespaces.sorted().joined(separator: ", "))") {
                try StandbyImages.fetch(of: namespaces, paths)
            }
        }
        let unfinished = HeldCopy.abandoned(besides: records.all.filter(\.isCopy), paths)
        if !unfinished.isEmpty { start("unfinished copies") { HeldCopy.remove(abandoned: unfinished) } }
        let used = groups.map { SnapshotStore.directory(.own, of: $0.volumes, in: paths) }
        let unused = FileBytes.names(in: paths.snapshotsDirectory).filter {
            $0.hasPrefix("own-") && !$0.hasSuffix(".lock")
        }
        .map { "\(paths.snapshotsDirectory)/\($0)" }.filter { !used.contains($0) }
        if !unused.isEmpty { start("old snapshots") { for path in unused { _ = try? removeTree(path) } } }
    }

    /// For a service whose home this host is.
    private func reconcileHomeVolumes(
        _ group: VolumeGroup, _ hosts: [DomainHosts.Host], _ records: VolumeRecords
    ) throws {
        let here = group.volumes.filter { FileStatus(ManagedVolume($0, in: paths).directory) != nil }
        for volume in here where records.record(of: volume).map({ $0.epoch < group.epoch }) ?? true {
            try records.update(volume) { $0.epoch = group.epoch }
        }
        guard !here.isEmpty, let own = hosts.first(where: { $0.hostStatus.host == host })?.hostStatus else {
            return
        }
        guard group.copies > 1 else { return tidy(group, hosts) }
        for sender in LogSender.all(of: group, hosts, paths) { start(sender.name, sender.run) }
        // A first copy of a database that is still setting itself up wouldn't start.
        let isCopied = hosts.contains { !$0.hostStatus.details.copies(of: here).isEmpty }
        guard isCopied || !group.claims(on: own).contains(where: { $0.standing == .starting }) else { return }
        // Another name lets the job run at once: a copy is due as soon as a host has come or gone.
        let holders = group.candidates(among: hosts).sorted().joined(separator: ", ")
        start(
            "copies of \(group.title) from \(host) in epoch \(group.epoch), \(group.copies) among \(holders)"
        ) {
            _ = try CopySender.renew(group, among: hosts, tries: 1, paths)
        }
    }

    /// Removes what is left of copies that are no longer wanted, or of a move that failed.
    private func tidy(_ group: VolumeGroup, _ hosts: [DomainHosts.Host]) {
        let index = FileStatus(SnapshotStore.directory(.own, of: group.volumes, in: paths) + "/index")
        let isOld = index.map { $0.modified < WallClock.now() - 600 } ?? false
        guard isOld || !CopySender.surplus(group, besides: [], hosts).isEmpty else { return }
        start("former copies of \(group.title)") {
            if isOld { try SnapshotStore(.own, of: group.volumes, in: paths).remove() }
            CopySender.dropSurplus(group, besides: [], hosts, paths)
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
        default: return
        }
    }
}
