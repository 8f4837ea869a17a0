// The result of one history of a DomainWorld.

struct DomainOutcome {
    enum Invariant: CaseIterable {
        /// No two hosts write to a volume at once.
        case oneWriter
        /// No apply gives a volume a second home, and of two homes from both sides of a partition only one remains.
        case oneHome
        /// Neither mesh nor a loss of power destroys the last instance of an acknowledged write.
        case keepsWrites
        /// No program starts on empty or older data while a host that answers has newer, unless a person chose it.
        case startsOnNewest
        /// A volume that waits is released only by the examination before a start or a snapshot, or by a person.
        case keepsHolds
        /// A move loses nothing.
        case movesAll
        /// After a loss or a restore, no write survives without the other service's write that it names.
        case onePointInTime
        /// After the faults each service runs with its copies, at the latest after the command that mesh prints.
        case recovers
        /// From a settled state, a host's loss has the forecast's kind of outcome, and at most its age.
        case forecastHolds
        /// A service keeps its lease while a majority of its voters answers, and never depends on uninvited hosts.
        case keepsRunning
        /// No edit replaces a database or a file that a program holds open.
        case sparesFiles
        /// No command undoes a part of a host's last order that it wasn't asked to change.
        case keepsOrders
        /// A restore that succeeds has the chosen backup's data, and leaves no service paused, even by an earlier attempt.
        case restoresAll
        /// With `sync`, a sync returns only once each copy that is listed as in sync has it on disk. With `strict` there is one.
        case waitsForCopy
        /// With `sync`, no automatically chosen home lacks an acknowledged write.
        case keepsSyncedWrites
        /// A `DomainScript` has the outcome that its description states.
        case followsScript
    }

    struct Violation {
        let invariant: Invariant
        let text: String
    }

    enum Event: CaseIterable {
        case copy, setAside, deletion, hold, takeover, repair, move, lostHome, restoration, otherHome
        case acceptance, backup, backupRestored, olderBackupRestored
        case edit, editDelivered, editDiscarded, interruption
        /// A sync returns with a copy, or without any. An automatic takeover starts with all synced writes.
        case syncedWrite, writeAlone, syncedTakeover
        case crashBetweenSteps, lostMessage, rejoining, forecast, leaseTrial
        /// Two hosts write, after a person has declared a running host off.
        case twoWritersAfterOff
        /// Two hosts write, while a host whose whole state was set back or lost has yet to hear the others.
        case twoWritersAfterAmnesia
        /// Each side of a partition gives a volume a home.
        case rivalHomes
        /// A copy that 0.2.0 has stored is replaced by data that lacks its writes.
        case lossWithoutLineage
        /// A service lacks a copy until a person removes one of a later epoch, as its holder advises.
        case newerCopyRemoved

        /// The change of a home that this origin makes.
        init(_ origin: DomainLedger.Origin.Kind) {
            self =
                switch origin {
                case .takeover: .takeover
                case .repair: .repair
                case .move: .move
                case .lostHome: .lostHome
                case .restoration: .restoration
                default: .otherHome
                }
        }
    }

    var violation: Violation?
    var counts: [Event: Int] = [:]
    var ticks: Int = 0
    /// A line for each event; empty unless the run was asked for it.
    var trace: [String] = []
}
