// This host's copy of the alert settings and of the ledger, with their files, and the deliveries that run.

import Glibc
import Placement
import Primitives
import SystemIO
import Workloads

struct Alerting {
    /// The state of this host's deliveries to one receiver.
    struct Channel {
        var running: (process: pid_t, message: AlertMessage)?
        var failures: UInt64 = 0
        var waitsUntil = MonotonicTime(nanoseconds: 0)
        /// The last try hasn't reached it, so this host may be the one that is cut off.
        var wasUnreachable = false
    }

    private let paths: MeshPaths
    private(set) var settings = AlertSettings()
    var status: AlertStatus
    /// Whether the other managers lack something of this host's.
    var isUnshared = true
    /// The time of the settings that each other manager has.
    private(set) var settingsTimes: [String: WallTime] = [:]
    var channels: [String: Channel] = [:]
    var view = DomainWatch()
    /// When something is due by time alone; nil where nothing is.
    var next: MonotonicTime?
    private var saved: AlertStatus
    private var isUnsaved = false
    private var stamp: ChangeStamp?

    var isOn: Bool { !settings.receivers.isEmpty }

    init(_ paths: MeshPaths) {
        self.paths = paths
        status =
            FileBytes.read(paths.alertStatusFile, limit: Limits.alertFileBytesMaximum, followsLink: false)
            .flatMap(AlertStatus.init(canonical:)) ?? AlertStatus()
        saved = status
        _ = readSettings()
    }

    /// - Returns: whether `mesh apply` has written new ones.
    mutating func readSettings() -> Bool {
        let found = ChangeStamp(paths.alertSettingsFile)
        guard found != stamp else { return false }
        stamp = found
        guard
            let read = FileBytes.read(
                paths.alertSettingsFile, limit: Limits.alertFileBytesMaximum, followsLink: false
            )
            .flatMap(AlertSettings.init(canonical:)), read.replaces(settings)
        else { return false }
        follow(read)
        return true
    }

    private mutating func follow(_ new: AlertSettings) {
        settings = new
        isUnshared = true
        // A corrected password is tried at once.
        channels = channels.filter { $0.value.running != nil }
        status.failures = [:]
    }

    mutating func merge(_ record: ManagerRecord, _ key: ManagerKey) {
        guard let (theirs, ledger) = record.open(by: key.seal) else { return }
        settingsTimes[record.host] = theirs.time
        status.ledger.merge(ledger)
        guard theirs.replaces(settings) else { return }
        follow(theirs)
        isUnsaved = true
    }

    /// On a full disk both stay in memory, and are tried again in the next round.
    mutating func save() {
        status.settingsTime = settings.time
        guard isUnsaved || status != saved, (try? makeOwnDirectory(paths.alertsDirectory)) != nil else {
            return
        }
        if isUnsaved, (try? FileBytes.replace(paths.alertSettingsFile, with: settings.encoded())) != nil {
            isUnsaved = false
        }
        if FileBytes.replaceOrReuse(paths.alertStatusFile, with: status.encoded()) { saved = status }
    }
}
