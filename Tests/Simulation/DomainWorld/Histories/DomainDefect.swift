/// A deliberate bug around the product's steps, which an invariant has to notice.
enum DomainDefect: String, CaseIterable {
    /// Programs start and go on without their lease.
    case ignoresLease
    /// Programs start on whatever directory is there.
    case skipsGate
    /// No job runs a second time.
    case neverRetries
    /// An agent drops the job of a takeover.
    case neverTakesOver
    /// The disks report a sync without making it.
    case ignoresSyncs
    /// A rename to a name with `@` removes the directory.
    case deletesInPlaceOfSettingAside
    /// A scan doesn't see the last writes to a file.
    case missesLastWrite
    /// The runner drops the group from each order, so that each service has its own snapshots.
    case dropsGroups
    /// The disks report a sync of a journal without making it.
    case ignoresJournalSyncs
    /// The volume server continues alone without waiting for the voters.
    case ignoresVouchedCopies
    /// The order of an automatic takeover passes for a person's decision.
    case dropsTakeoverSession

    /// The first seed that is known to show the defect.
    var firstSeed: UInt64 {
        switch self {
        case .deletesInPlaceOfSettingAside: 1
        case .neverRetries: 2
        case .missesLastWrite: 4
        case .neverTakesOver: 10
        case .dropsGroups: 14
        case .skipsGate: 28
        case .ignoresLease: 157
        case .ignoresSyncs: 181
        case .ignoresJournalSyncs, .ignoresVouchedCopies: DomainScenario.firstSyncSeed
        case .dropsTakeoverSession: 1
        }
    }

    var brokenInvariant: DomainOutcome.Invariant {
        switch self {
        case .ignoresLease: .oneWriter
        case .skipsGate: .startsOnNewest
        case .neverRetries: .recovers
        case .neverTakesOver: .forecastHolds
        case .ignoresSyncs, .deletesInPlaceOfSettingAside: .keepsWrites
        case .missesLastWrite: .movesAll
        case .dropsGroups: .onePointInTime
        case .ignoresJournalSyncs: .waitsForCopy
        case .ignoresVouchedCopies, .dropsTakeoverSession: .keepsSyncedWrites
        }
    }

    func scenario(seed: UInt64) -> DomainScenario {
        switch self {
        case .dropsTakeoverSession: DomainScript.overtakenTakeover.scenario(seed: seed)
        case .ignoresVouchedCopies: DomainScript.isolatedSyncHome.scenario(seed: seed)
        default: DomainScenario(seed: seed)
        }
    }
}
