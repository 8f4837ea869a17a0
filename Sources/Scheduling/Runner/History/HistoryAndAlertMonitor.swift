// Keeps the host's event history and its alerts up to date. Some changes raise no event, so the monitor polls for them in each
// pass of the runner's main loop. The monitor also exchanges data with the other hosts: pages of the history, the manager hosts'
// records of alerts, and reports.

import Identity
import Placement
import Primitives
import SystemIO
import Workloads

final class HistoryAndAlertMonitor {
    private let instances: RunningInstanceLocator
    let history: HistoryRecorder
    let alerts: AlertDispatcher
    private let files: HistoryPageStore
    private var troubles: HostAlertDetector
    private var managers = ManagerKeyRegistry()
    private var readers: [X25519PublicKey] = []
    private var polledAt: MonotonicTime?

    init(host: String, launch: LauncherSpawner, poller: EventPoller, instances: RunningInstanceLocator) {
        self.instances = instances
        let paths: MeshPaths = launch.files.paths
        files = HistoryPageStore(paths)
        history = HistoryRecorder(paths: paths, files: files)
        alerts = AlertDispatcher(launch: launch, poller: poller, history: history)
        troubles = HostAlertDetector(paths, known: alerts.troubles.filter { $0.host == host })
    }

    /// Records an instance's exit. `entry` is its state before the exit.
    func recordInstanceExit(
        _ end: LauncherExitResult, of entry: InstanceSupervisor.SupervisedInstance?, said: String = "",
        isShuttingDown: Bool
    ) {
        guard let entry,
            let text = history.recordExit(end, of: entry, said: said, isShuttingDown: isShuttingDown)
        else { return }
        troubles.services.recordExit(entry, end, text, at: MonotonicTime.current())
    }

    /// Raises an alert for a job whose run has been recorded as failed.
    func reportFailedRun(
        _ end: LauncherExitResult, of entry: InstanceSupervisor.SupervisedInstance, at now: MonotonicTime
    ) {
        troubles.services.recordExit(entry, end, "ended with \(end.text)", at: now)
    }

    func nextDeadline(_ placing: PlacementContext?, isQuiescent: Bool, at now: MonotonicTime)
        -> MonotonicTime?
    {
        let next = files.nextWriteDeadline(hasSharedStore: placing?.hasSyncedDomainState(at: now) == true)
        return .earlier(
            .earlier(next, nextPollTime(placing, isQuiescent: isQuiescent, at: now)), alerts.nextDeadline)
    }

    private func nextPollTime(_ placing: PlacementContext?, isQuiescent: Bool, at now: MonotonicTime)
        -> MonotonicTime
    {
        let isWatchful: Bool = placing == nil ? alerts.hasReceivers : !isQuiescent
        return polledAt.map { $0 + Limits.troubleDuration * (isWatchful ? 1 : 5) } ?? now
    }

    func updateHistoryAndAlerts(
        _ supervisor: InstanceSupervisor, _ own: PlacementContext, _ placing: PlacementContext?,
        isQuiescent: Bool,
        isDismissed: Bool, at now: MonotonicTime
    ) {
        let isNew = alerts.reloadSettingsIfChanged()
        if isNew { history.recordAlertSettingsChange(alerts.receivers) }
        if isNew || nextPollTime(placing, isQuiescent: isQuiescent, at: now) <= now {
            pollAlertConditions(supervisor, own, placing, at: now)
        }
        history.recordHealthChanges(supervisor)
        history.recordRefusedConnections()
        history.recordDeploymentProblems(local: own, domain: placing)
        troubles.services.updateHealth(supervisor, at: now)
        files.saveChangedPagesToDisk(at: now)
        if let placing { receiveHistoryAndAlertRecords(placing, at: now) }
        if isDismissed {
            alerts.suspendAlerting()
        } else {
            let host: String = (placing ?? own).host
            alerts.updateAndDeliverAlerts(
                troubles.activeAlertConditions(on: host), on: host, placing, managers, at: now)
        }
        files.saveChangedPagesToDisk(at: now)
        guard let placing, placing.hasSyncedDomainState(at: now) else { return }
        if readers != managers.recipientKeys {
            readers = managers.recipientKeys
            files.markPagesForReencryption(readerKeys: readers)
            alerts.markOwnAlertRecordUnpublished()
        }
        files.writePagesToSharedStore(using: placing, encryptingFor: readers, at: now)
        alerts.publishOwnAlertRecordIfNeeded(in: placing, managerKeys: managers)
    }

    private func receiveHistoryAndAlertRecords(_ placing: PlacementContext, at now: MonotonicTime) {
        if placing.reports.hasEntered {
            placing.reports.hasEntered = false
            files.prepareForFullSharedStoreRead(at: now)
            readers = []
            alerts.markOwnAlertRecordUnpublished()
            refreshManagerKeysAndMergeAlerts(in: placing)
        }
        for (key, value) in placing.reports.takeQueuedStoreEntries() {
            if key.hasPrefix(HistoryJournalPage.keyPrefix) {
                files.handlePageFromSharedStore(
                    key: key, value: value, localHostName: placing.host, decryptionKey: managers.own?.seal,
                    at: now)
            } else if case let host = String(key.dropFirst(SignedAlertSettingsRecord.keyPrefix.count)),
                host != placing.host,
                let record = managers.storeAndVerifyManagerRecord(value, of: host), let key = managers.own
            {
                alerts.mergeManagerAlertRecord(record, ownKey: key)
            }
        }
    }

    /// Polls the conditions that are read from files, or that change with time alone.
    private func pollAlertConditions(
        _ supervisor: InstanceSupervisor, _ own: PlacementContext, _ placing: PlacementContext?,
        at now: MonotonicTime
    ) {
        polledAt = now
        refreshManagerKeysAndMergeAlerts(in: placing)
        let host: String = (placing ?? own).host
        for (trouble, isOver) in troubles.detectRaisedAndResolvedAlerts(
            onHost: host, [own, placing].compactMap { $0 }, at: now)
        {
            let text = isOver ? "resolved: \(trouble.title)" : "\(trouble.title): \(trouble.text)"
            let name = trouble.workload == nil ? "" : trouble.name
            files.add(
                HistoryEntry(
                    .trouble, name, text, details: ["trouble": trouble.kind.rawValue], at: WallTime.current())
            )
        }
        history.recordExitsInMultiProgramInstances(supervisor: supervisor, launcherFiles: instances) {
            troubles.services.recordProgramExit($0, $1, at: now)
        }
        history.recordWorkloadRefusals(local: own, domain: placing)
    }

    private func refreshManagerKeysAndMergeAlerts(in placing: PlacementContext?) {
        guard let placing else {
            managers = ManagerKeyRegistry()
            return
        }
        guard managers.reverifyRecordsAndReloadOwnKey(placing), let key = managers.own else { return }
        for record in managers.records.values { alerts.mergeManagerAlertRecord(record, ownKey: key) }
        alerts.markOwnAlertRecordUnpublished()
    }
}

extension Limits {
    /// The polling interval for disk, memory, backups and certificates. The interval is five times as long on an idle host in a
    /// domain, and on a standalone host that has no alert receivers.
    static let troubleDuration = MonotonicTime.Duration.seconds(2)
}
