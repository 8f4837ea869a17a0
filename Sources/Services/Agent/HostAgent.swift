// `mesh host-agent` serves requests from other hosts, copies and backs up this host's volumes, and manages this host's HTTPS
// sites. The runner starts the agent once there are other hosts, backups or sites. The agent exits with the runner.
//
// Theory of operation
//
//   The agent listens as the workload `mesh/agent-HOST`. When the runner's state changes, or a job finishes or is due, the agent
//   reconciles this host's volumes with the deployment orders. Each connection and job runs in a separate process, so that a slow
//   disk or host blocks nothing else. All lasting state is on disk.

import AgentLogic
import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Orders
import Placement
import Primitives
import Sites
import SystemIO
import Volumes
import Workloads

final class HostAgent {
    /// The name of the hidden subcommand that runs the agent.
    static let subcommand = "host-agent"
    /// The minimum interval between routine reconciliations.
    private static let minimumIntervalMilliseconds = 2_000

    private let paths = MeshPaths.current()
    private var host = ""
    /// The listener for other hosts; nil until the domain has a second host.
    private var socket: HostAgentSocketProvider?
    private let caller = AgentOutboundDialer(.current())
    private var schedule = JobSchedule<AgentSubprocessJob.Key>()
    /// The time of the last reconciliation, on the schedule's clock.
    private var scheduledAt = MonotonicTime.current()
    /// The running jobs. Each pidfd becomes readable when its process exits.
    private var jobs: [pid_t: (key: AgentSubprocessJob.Key, pidfd: Int32)] = [:]
    private var watch: RunnerStateWatcher?
    private var backoff = ReconciliationBackoff(at: MonotonicTime.millisecondsExcludingSuspend())
    private var connections: Set<pid_t> = []
    private let slots = AgentRequestLimiter()
    private var volumes = VolumeJobExecutor(.current())
    private var troubles = DomainAlertMonitor()

    static func run() -> Never {
        do { try HostAgent().runEventLoop() } catch { logError("agent exiting", error) }
        exit(1)
    }

    /// The descriptors of the agent's listening socket, and of the channel to the launcher of the helper workload that provides
    /// the socket.
    private var descriptors: [Int32] { [socket?.descriptor ?? -1, socket?.launch.channel ?? -1] }

    private static func logError(_ subject: String, _ error: any Error) {
        AgentLog.write("\(subject): \(CommandError(error))")
    }

    private func runEventLoop() throws {
        var (reconciledAt, nextReconcileAt) = (0, 0)
        while true {
            let sources: [Int32] =
                descriptors + [caller.requests, watch?.descriptor ?? -1] + jobs.values.map(\.pidfd)
            var polled = sources.map(Poll.Source.input)
            Poll.wait(
                for: &polled,
                milliseconds: max(0, nextReconcileAt - MonotonicTime.millisecondsExcludingSuspend()))
            guard !polled[1].isReady else {
                throw CommandError("mesh/agent-\(host) exited", fix: "it will be restarted")
            }
            reapChildren()
            if polled[0].isReady { acceptHostConnection() }
            if polled[2].isReady { caller.serveRequest() }
            if polled[3].isReady, watch?.waitForChange(milliseconds: 0) == true {
                backoff.resetAfterChange(at: MonotonicTime.millisecondsExcludingSuspend())
            }
            nextReconcileAt = min(nextReconcileAt, nextReconcileTime(after: reconciledAt))
            guard MonotonicTime.millisecondsExcludingSuspend() >= nextReconcileAt else { continue }
            (reconciledAt, scheduledAt) = (MonotonicTime.millisecondsExcludingSuspend(), .current())
            if watch?.isOpen != true { watch = RunnerStateWatcher(paths) }
            _ = socket?.launch.drainStandardError()
            caller.releaseSharedWorkloadIfStale()
            // Exit if the host has left its domain.
            if socket != nil, ImageServerWorkload.localHostName(paths) != host { return }
            do { try reconcileJobs() } catch {
                HostAgent.logError("volumes", error)
                backoff.resetAfterChange(at: reconciledAt)
            }
            nextReconcileAt = nextReconcileTime(after: reconciledAt)
        }
    }

    private func nextReconcileTime(after reconciledAt: Int) -> Int {
        let minimum: Int = HostAgent.minimumIntervalMilliseconds
        if volumes.controller.isTakeoverPending || socket == nil && !host.isEmpty {
            return reconciledAt + minimum / 4
        }
        guard !volumes.controller.isWaiting, watch?.isOpen == true else { return reconciledAt + minimum }
        let untilJob: Int =
            schedule.nextDueTime(after: scheduledAt).map { Int(($0 - scheduledAt).milliseconds) + 1 } ?? .max
        return reconciledAt
            + max(minimum, min(untilJob, backoff.delayUntilNextRun(atLeast: minimum, at: reconciledAt)))
    }

    // MARK: Processes

    private func acceptHostConnection() {
        guard let connection = Socket.acceptBlocking(from: descriptors[0]) else { return }
        defer { close(connection) }
        guard connections.count < AgentRequestLimiter.connectionsMaximum else { return }
        if let child = forkWorker(
            "request from another host",
            { try HostRequestRouter(connection, paths).serveRequests(limitedBy: slots) })
        {
            connections.insert(child)
        }
    }

    private func forkWorker(_ subject: String, _ body: () throws -> Void) -> pid_t? {
        ChildProcess.fork(parentDeathSignal: SIGKILL) {
            for descriptor in descriptors + jobs.values.map(\.pidfd) { close(descriptor) }
            watch = nil
            caller.useSharedWorkloadAfterFork()
            do { try body() } catch {
                HostAgent.logError(subject, error)
                return 1
            }
            return 0
        }
    }

    /// Starts a job, unless it is already running or not yet due.
    private func startJobIfDue(_ job: AgentSubprocessJob) {
        guard
            schedule.markRunningIfDue(
                job.key, retryDelay: job.retry, interval: job.interval, servicePause: job.pause,
                at: .current())
        else { return }
        guard let process = forkWorker(job.subject, job.body) else {
            return schedule.recordCompletion(job.key, hasSucceeded: false, at: .current())
        }
        jobs[process] = (job.key, mesh_pidfd_open(process))
    }

    private func startJobIfDue(
        _ subject: String, retry: MonotonicTime.Duration = .seconds(15), _ body: @escaping () throws -> Void
    ) {
        startJobIfDue(AgentSubprocessJob(subject, retry: retry, body))
    }

    private func reapChildren() {
        var status: Int32 = 0
        while case let child = waitpid(-1, &status, WNOHANG), child > 0 {
            connections.remove(child)
            guard let (key, pidfd) = jobs.removeValue(forKey: child) else { continue }
            close(pidfd)
            schedule.recordCompletion(key, hasSucceeded: status == 0, at: .current())
            // Finishing a volume job may make another job due.
            if case .volume = key {
                backoff.resetAfterChange(at: MonotonicTime.millisecondsExcludingSuspend())
            }
        }
    }

    // MARK: Jobs

    private func reconcileJobs() throws {
        let paths: MeshPaths = paths
        let ownName = ImageServerWorkload.localHostName(paths)
        // Look up the domain's state only once, and reuse the result. If a first lookup found no domain and a second found one,
        // the snapshots of the domain's volumes would wrongly seem unused.
        let domain: DomainHosts? = ownName == nil ? nil : DomainHosts.connectIfDomainStateReceived(paths)
        let groups: [VolumeGroup] = try VolumeGroup.localGroups(paths) + (domain?.volumeGroups() ?? [])
        let hasSites = SiteAgent.hasSitesOrLeftoverServer(paths)
        if hasSites { startJobIfDue("sites", retry: .seconds(0)) { try SiteAgent(paths).run() } }
        // Exit if there are no HTTPS sites, no domain and no backups. Otherwise the agent's queries would keep an idle runner
        // from exiting.
        if !hasSites, DomainHosts.connectIfRunning(paths) == nil, groups.allSatisfy(\.backups.isEmpty) {
            exit(0)
        }
        let view: VolumePlacementView? = try domain?.fetchDomainVolumeView()
        for job in volumes.desiredJobs(for: groups, domain, view) { startJobIfDue(job) }
        host = ownName ?? ""
        guard let domain, let ownName, let hosts = view?.hosts else { return }
        // Include a hash in the job's name: the deployed versions, and which instances each host runs. When either changes, the
        // job counts as new, and so runs without the usual delay between runs.
        var hasher = Hasher()
        hasher.combine(try domain.placedWorkloads().works.map(\.version))
        hasher.combine(hosts.map { Set($0.hostStatus.assignments.keys) })
        startJobIfDue("orders of earlier releases (\(UInt32(truncatingIfNeeded: hasher.finalize())))") {
            if let domain = DomainHosts.connectIfDomainStateReceived(paths) {
                try LegacyEmbeddedFileRepair.repairDeploymentOrders(domain)
            }
            try LegacyEmbeddedFileRepair.setAsideUnusedFrozenVolumes(paths)
        }
        if socket == nil, hosts.count > 1 {
            socket = try HostAgentSocketProvider(listeningAs: ownName, paths)
        }
        // Also hash this host's reasons for refusing workloads. Those reasons change when this host becomes able to decrypt an
        // encrypted deployment, and the project files must then be fetched too.
        hasher.combine(view?.status(of: ownName)?.refusals)
        startJobIfDue("project files (\(UInt32(truncatingIfNeeded: hasher.finalize())))") {
            ProjectFileArchiveStore(paths).removeUnreferencedArchives()
            try ProjectArchiveTransfer(paths).fetchMissingArchives()
        }
        fetchStandbyImages()
        if let view { try troubles.writeAlertConditions(groups, view, domain) }
    }

    private func fetchStandbyImages() {
        let copies: [VolumeRecord] = VolumeRecordStore(paths: paths).all.filter(\.isCopy)
        let namespaces: Set<String> = FailoverImagePrefetcher.namespaces(ofVolumeCopies: copies)
        guard !namespaces.isEmpty else { return }
        startJobIfDue("the images of \(namespaces.sorted().joined(separator: ", "))") { [paths] in
            try FailoverImagePrefetcher.fetchImages(ofNamespaces: namespaces, paths)
        }
    }
}

/// Dispatches the hidden subcommands that run the agent and its worker processes.
package enum AgentSubcommandDispatcher {
    package static func runIfRequested(_ words: [String]) {
        OrphanedLayerCleanup.runAndExitIfCleanupSubcommand(words)
        switch words.first {
        case HostAgent.subcommand: HostAgent.run()
        case HostAgentSocketProvider.subcommand:
            HostAgentSocketProvider.runHelperProgram(isCaller: words.count > 1)
        case SnapshotWorker.subcommand: SnapshotWorker.runSubcommand(Array(words.dropFirst()))
        case VolumeCheckRequest.subcommand:
            VolumeDataVerifier.runVolumeCheckSubcommand(arguments: Array(words.dropFirst()))
        case MeshPaths.ownFilesSubcommand:
            WritableLayerData.updateMarkerFilesAndExit(movableWorkloads: Set(words.dropFirst()))
        case VolumeRecord.lastCopiesSubcommand: ShutdownVolumeCopier.run()
        case VolumeMarkerAttribute.subcommand:
            VolumeMarkerAttribute.runReadOrWriteMarkerSubcommand(arguments: Array(words.dropFirst()))
        default: return
        }
    }
}
