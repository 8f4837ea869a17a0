// Drives history and alerts. In each reconcile pass it polls for changes that raise no event, and exchanges
// history pages, manager records and reports with the domain.

import Identity
import Placement
import Primitives
import SystemIO
import Workloads

final class HostMonitor {
    private let instances: InstanceSearch
    let history: HistoryRecorder
    let alerts: AlertDispatcher
    private let files: HistoryFiles
    private var troubles: HostTroubles
    private var managers = DomainManagerKeys()
    private var readers: [X25519PublicKey] = []
    private var polledAt: MonotonicTime?

    init(host: String, launch: Launch, poller: EventPoller, instances: InstanceSearch) {
        self.instances = instances
        let paths: MeshPaths = launch.files.paths
        files = HistoryFiles(paths)
        history = HistoryRecorder(paths: paths, files: files)
        alerts = AlertDispatcher(launch: launch, poller: poller, history: history)
        troubles = HostTroubles(paths, known: alerts.troubles.filter { $0.host == host })
    }

    /// Records an instance's exit. `entry` is its state before the exit.
    func recordExit(
        _ end: ProcessEnd, of entry: InstanceSupervisor.Kept?, said: String = "", isShuttingDown: Bool
    ) {
        guard let entry,
            let text = history.recordExit(end, of: entry, said: said, isShuttingDown: isShuttingDown)
        else { return }
        troubles.services.ended(entry, end, text, at: MonotonicTime.current())
    }

    /// Raises an alert for a job that the run ledger lists as failed.
    func reportFailedRun(_ end: ProcessEnd, of entry: InstanceSupervisor.Kept, at now: MonotonicTime) {
        troubles.services.ended(entry, end, "ended with \(end.text)", at: now)
    }

    func next(_ placing: Placing?, isQuiescent: Bool, at now: MonotonicTime) -> MonotonicTime? {
        let next = files.next(isShared: placing?.isSynced(at: now) == true)
        return .earlier(.earlier(next, nextPoll(placing, isQuiescent: isQuiescent, at: now)), alerts.next)
    }

    private func nextPoll(_ placing: Placing?, isQuiescent: Bool, at now: MonotonicTime) -> MonotonicTime {
        let isWatchful: Bool = placing == nil ? alerts.isOn : !isQuiescent
        return polledAt.map { $0 + Limits.troubleDuration * (isWatchful ? 1 : 5) } ?? now
    }

    func update(
        _ supervisor: InstanceSupervisor, _ own: Placing, _ placing: Placing?, isQuiescent: Bool,
        isDismissed: Bool, at now: MonotonicTime
    ) {
        let isNew = alerts.readSettings()
        if isNew { history.recordSettings(alerts.receivers) }
        if isNew || nextPoll(placing, isQuiescent: isQuiescent, at: now) <= now {
            survey(supervisor, own, placing, at: now)
        }
        history.recordHealth(supervisor)
        history.recordRefusedCalls()
        history.recordSetbacks(own, placing)
        troubles.services.review(supervisor, at: now)
        files.save(at: now)
        if let placing { processDomainUpdates(placing, at: now) }
        if isDismissed {
            alerts.suspend()
        } else {
            let host: String = (placing ?? own).host
            alerts.update(troubles.all(on: host), on: host, placing, managers, at: now)
        }
        files.save(at: now)
        guard let placing, placing.isSynced(at: now) else { return }
        if readers != managers.readers {
            readers = managers.readers
            files.reseal(for: readers)
            alerts.markUnshared()
        }
        files.share(by: placing, for: readers, at: now)
        alerts.share(placing, managers)
    }

    private func processDomainUpdates(_ placing: Placing, at now: MonotonicTime) {
        if placing.reports.hasEntered {
            placing.reports.hasEntered = false
            files.enterStore(at: now)
            readers = []
            alerts.markUnshared()
            refreshManagers(placing)
        }
        for (key, value) in placing.reports.takeInbox() {
            if key.hasPrefix(HistoryPage.keyPrefix) {
                files.hear(key, value, as: placing.host, managers.own?.seal, at: now)
            } else if case let host = String(key.dropFirst(ManagerRecord.keyPrefix.count)),
                host != placing.host,
                let record = managers.hear(value, of: host), let key = managers.own
            {
                alerts.merge(record, key)
            }
        }
    }

    /// Polls the conditions that are read from files, or that change with time alone.
    private func survey(
        _ supervisor: InstanceSupervisor, _ own: Placing, _ placing: Placing?, at now: MonotonicTime
    ) {
        polledAt = now
        refreshManagers(placing)
        let host: String = (placing ?? own).host
        for (trouble, isOver) in troubles.look(as: host, [own, placing].compactMap { $0 }, at: now) {
            let text = isOver ? "resolved: \(trouble.title)" : "\(trouble.title): \(trouble.text)"
            let name = trouble.workload == nil ? "" : trouble.name
            files.add(
                HistoryEntry(
                    .trouble, name, text, details: ["trouble": trouble.kind.rawValue], at: WallTime.current())
            )
        }
        history.recordPrograms(supervisor, instances) { troubles.services.programEnded($0, $1, at: now) }
        history.recordRefusals(own, placing)
    }

    private func refreshManagers(_ placing: Placing?) {
        guard let placing else {
            managers = DomainManagerKeys()
            return
        }
        guard managers.review(placing), let key = managers.own else { return }
        for record in managers.records.values { alerts.merge(record, key) }
        alerts.markUnshared()
    }
}

extension Limits {
    /// The polling interval for disk, memory, backups and certificates. It is five times as long on a
    /// quiescent host, and on a standalone host without alerts.
    static let troubleDuration = MonotonicTime.Duration.seconds(2)
}
