// Records the domain's problems in the alert ledger (the list of incidents and their pending messages), and starts a `mesh`
// process to deliver each alert.

import CLinuxShims
import Glibc
import Placement
import Primitives
import SystemIO

final class AlertDispatcher {
    private let launch: LauncherSpawner
    private let poller: EventPoller
    private let history: HistoryRecorder
    private var alerting: HostAlertState

    init(launch: LauncherSpawner, poller: EventPoller, history: HistoryRecorder) {
        self.launch = launch
        self.poller = poller
        self.history = history
        alerting = HostAlertState(launch.files.paths)
    }

    var hasReceivers: Bool { alerting.hasReceivers }
    var nextDeadline: MonotonicTime? { alerting.next }
    var receivers: [AlertReceiver] { alerting.settings.receivers }
    var troubles: [AlertCondition] { alerting.status.troubles }

    /// Reloads the alert settings file, and returns whether it has newer settings.
    func reloadSettingsIfChanged() -> Bool { alerting.reloadSettingsIfChanged() }

    func mergeManagerAlertRecord(_ record: SignedAlertSettingsRecord, ownKey key: ManagerSigningKey) {
        alerting.mergeSettingsAndLedger(from: record, key: key)
    }

    /// Makes the next call of `publishOwnAlertRecordIfNeeded` send this host's alert settings and its list of incidents to the
    /// other managers.
    func markOwnAlertRecordUnpublished() { alerting.isUnshared = true }

    func detectHostSuspension(at now: MonotonicTime) { alerting.view.recordActivityAndDetectSuspend(at: now) }

    func clearAlertConditions() { alerting.status.troubles = [] }

    /// Cancels the timer and saves the state. Called instead of `updateAndDeliverAlerts` on a host that is no longer part of its domain.
    func suspendAlerting() {
        alerting.next = nil
        alerting.saveSettingsAndStatus()
    }

    func updateAndDeliverAlerts(
        _ mine: [AlertCondition], on hostName: String, _ placing: PlacementContext?,
        _ managers: ManagerKeyRegistry,
        at now: MonotonicTime
    ) {
        defer { alerting.saveSettingsAndStatus() }
        let isManager = placing == nil || managers.own != nil
        placing?.reports.own = HostAlertReport(
            revision: isManager ? alerting.status.revision : 0, troubles: mine)
        let isBusy = alerting.hasReceivers && (!mine.isEmpty || !alerting.status.ledger.incidents.isEmpty)
        alerting.next = isBusy ? now + .milliseconds(500) : nil
        var view = AlertIncidentLog.DomainHealthSnapshot(host: hostName)
        view.living[hostName] = 0
        if let placing {
            let open = alerting.status.ledger.incidents.filter { $0.end == nil }
            guard let seen = alerting.view.makeHealthSnapshot(placing, managers, openIncidents: open, at: now)
            else {
                return
            }
            view = seen
            history.recordLostAndRecoveredHosts(
                Set(view.troubles.filter { $0.kind == .hostLost }.map(\.host)), view, placing)
        }
        view.troubles = mine + view.troubles
        updateAlertingStatus(view, isManager: isManager)
        let before = alerting.status.ledger
        reapDeliveryProcesses(view, at: now)
        if isManager, alerting.hasReceivers || !before.incidents.isEmpty,
            placing == nil || alerting.view.isSettled
        {
            var reviewed = view
            if !alerting.hasReceivers {
                reviewed.troubles = []
                reviewed.unknown = []
            }
            alerting.status.ledger.updateIncidents(
                reviewed, for: alerting.settings.receivers, at: WallTime.current())
            for receiver in alerting.settings.receivers { startNextDelivery(to: receiver, view, at: now) }
        }
        if alerting.status.ledger != before { alerting.isUnshared = true }
    }

    private func updateAlertingStatus(_ view: AlertIncidentLog.DomainHealthSnapshot, isManager: Bool) {
        let managers = view.managers.filter { $0 != view.host || isManager }
        let time = alerting.settings.time
        let behind = managers.filter { $0 != view.host && isManager && alerting.settingsTimes[$0] != time }
        alerting.status.senders = managers.filter { !behind.contains($0) }
        alerting.status.behind = behind
        alerting.status.troubles = view.troubles
    }

    func publishOwnAlertRecordIfNeeded(in placing: PlacementContext, managerKeys managers: ManagerKeyRegistry)
    {
        guard alerting.isUnshared, let key = managers.own else { return }
        let revision = max(alerting.status.revision + 1, UInt64(clamping: WallTime.current().milliseconds))
        alerting.isUnshared = false
        alerting.status.revision = revision
        let record = SignedAlertSettingsRecord.encodeSigned(
            by: key, on: placing.host, revision: revision, alerting.settings, alerting.status.ledger,
            for: managers.recipientKeys, seed: MultiRecipientEncryptor.randomSeed())
        placing.store?.enqueueMessage(
            AlertAndHistoryBuffer.encodeManagerAlertMessage(record, of: placing.host))
        placing.store?.enqueueWrite(SignedAlertSettingsRecord.keyPrefix + placing.host, record)
    }

    // MARK: Deliveries

    private func startNextDelivery(
        to receiver: AlertReceiver, _ view: AlertIncidentLog.DomainHealthSnapshot, at now: MonotonicTime
    ) {
        var channel = alerting.channels[receiver.id] ?? HostAlertState.ReceiverDeliveryState()
        guard channel.running == nil, channel.waitsUntil <= now,
            var message = alerting.status.ledger.nextMessageToSend(to: receiver, domainHealth: view)
        else { return }
        // If the alert's receiver was unreachable, this host itself may have been offline, and a host that seemed lost may be
        // fine. So before reporting a host loss that no majority has confirmed, only test whether the receiver is reachable.
        message.isProbe =
            channel.wasUnreachable && message.incident.suspectedRunnerStart != nil
            && message.incident.end == nil
        let variables = [
            "PATH=/usr/local/bin:/usr/bin:/bin", "\(AlertMessage.variable)=\(message.encoded().hex)",
        ]
        if let process = launch.startMeshCommand([AlertMessage.subcommand], with: variables) {
            channel.running = (process, message)
            let pidfd = mesh_pidfd_open(process)
            if pidfd >= 0 { poller.watch(pidfd, as: .delivery(pidfd: pidfd)) }
        } else {
            channel.waitsUntil = now + Limits.alertPauseMaximum
        }
        alerting.channels[receiver.id] = channel
    }

    private func reapDeliveryProcesses(_ view: AlertIncidentLog.DomainHealthSnapshot, at now: MonotonicTime) {
        for (id, var channel) in alerting.channels {
            guard let (process, message) = channel.running, let status = ChildProcess.reapIfEnded(process)
            else {
                continue
            }
            channel.running = nil
            if status != 0 {
                let (failure, pause) = AlertDeliveryFailure.failureAndRetryDelay(
                    exitCode: status >> 8 & 0xFF, consecutiveFailures: channel.failures + 1)
                if alerting.status.failures.updateValue(failure.text, forKey: id) != failure.text {
                    history.record(
                        .alert, "cannot deliver alerts to \(message.receiver.label): \(failure.text)")
                }
                // Count at most 5 failures while the alert's receiver is unreachable. Otherwise these attempts would lengthen the
                // backoff that applies if the receiver later rejects an alert.
                channel.failures =
                    failure == .unreachable ? min(channel.failures + 1, 5) : channel.failures + 1
                channel.wasUnreachable = failure == .unreachable
                channel.waitsUntil = now + pause
                alerting.status.ledger.recordFailedDelivery(message, view)
            } else if message.isProbe {
                channel.wasUnreachable = false
                channel.waitsUntil = now + Limits.returnDuration
            } else {
                channel = HostAlertState.ReceiverDeliveryState()
                alerting.status.failures[id] = nil
                alerting.status.ledger.recordDelivery(message)
                let trouble = message.incident.trouble
                history.add(
                    HistoryEntry(
                        .alert, trouble.workload == nil ? "" : trouble.name,
                        "sent by \(message.receiver.label): \(message.title)",
                        details: ["alert": message.incident.id], at: WallTime.current()))
            }
            alerting.channels[id] = channel
        }
        // Forget that delivery to a receiver has failed once no message is waiting for that receiver. This happens if another
        // manager has delivered the alert, or the alert was dropped.
        for receiver in alerting.settings.receivers
        where !alerting.status.ledger.incidents.contains(where: { $0.pendingMessageCount(to: receiver) > 0 })
        {
            alerting.status.failures[receiver.id] = nil
            if alerting.channels[receiver.id]?.running == nil { alerting.channels[receiver.id] = nil }
        }
    }
}

extension Limits {
    /// The delay before retrying a delivery whose process couldn't be started.
    static let alertPauseMaximum = MonotonicTime.Duration.seconds(5)
}
