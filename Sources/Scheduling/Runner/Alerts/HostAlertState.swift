// This host's alert state: the settings, the list of incidents and their pending messages, the files that store both, and the
// deliveries in progress.

import Glibc
import Placement
import Primitives
import SystemIO
import Workloads

struct HostAlertState {
    /// The state of this host's attempts to send alerts to one configured receiver.
    struct ReceiverDeliveryState {
        var running: (process: pid_t, message: AlertMessage)?
        var failures: UInt64 = 0
        var waitsUntil = MonotonicTime(nanoseconds: 0)
        /// Whether the last attempt to send an alert didn't reach the receiver. If so, this host may be the one that is cut off
        /// from the network.
        var wasUnreachable = false
    }

    private let paths: MeshPaths
    private(set) var settings = AlertSettings()
    var status: AlertStatus
    /// Whether this host has changes that it hasn't yet published to the other managers.
    var isUnshared = true
    /// Maps each other manager host to the timestamp of its copy of the alert settings.
    private(set) var settingsTimes: [String: WallTime] = [:]
    var channels: [String: ReceiverDeliveryState] = [:]
    var view = DomainHealthMonitor()
    /// The time of the next timer-driven update, or nil if none is needed.
    var next: MonotonicTime?
    private var saved: AlertStatus
    private var isUnsaved = false
    private var stamp: FileModificationStamp?

    var hasReceivers: Bool { !settings.receivers.isEmpty }

    init(_ paths: MeshPaths) {
        self.paths = paths
        status =
            FileBytes.read(paths.alertStatusFile, limit: Limits.alertFileBytesMaximum, followsLink: false)
            .flatMap(AlertStatus.init(canonical:)) ?? AlertStatus()
        saved = status
        _ = reloadSettingsIfChanged()
    }

    /// Reloads the settings file, and returns whether `mesh apply` has written newer settings.
    mutating func reloadSettingsIfChanged() -> Bool {
        let found = FileModificationStamp(paths.alertSettingsFile)
        guard found != stamp else { return false }
        stamp = found
        guard
            let read = FileBytes.read(
                paths.alertSettingsFile, limit: Limits.alertFileBytesMaximum, followsLink: false
            )
            .flatMap(AlertSettings.init(canonical:)), read.supersedes(settings)
        else { return false }
        applySettings(read)
        return true
    }

    private mutating func applySettings(_ new: AlertSettings) {
        settings = new
        isUnshared = true
        // Reset the backoff, so that a corrected password is tried immediately.
        channels = channels.filter { $0.value.running != nil }
        status.failures = [:]
    }

    mutating func mergeSettingsAndLedger(from record: SignedAlertSettingsRecord, key: ManagerSigningKey) {
        guard let (theirs, ledger) = record.decrypt(with: key.seal) else { return }
        settingsTimes[record.host] = theirs.time
        status.ledger.merge(ledger)
        guard theirs.supersedes(settings) else { return }
        applySettings(theirs)
        isUnsaved = true
    }

    /// Saves the settings and the status. If the disk is full, both stay in memory, and the next call tries again.
    mutating func saveSettingsAndStatus() {
        status.settingsTime = settings.time
        guard isUnsaved || status != saved, (try? makePrivateDirectory(paths.alertsDirectory)) != nil else {
            return
        }
        if isUnsaved, (try? FileBytes.replace(paths.alertSettingsFile, with: settings.encoded())) != nil {
            isUnsaved = false
        }
        if FileBytes.replaceOrOverwrite(paths.alertStatusFile, with: status.encoded()) { saved = status }
    }
}
