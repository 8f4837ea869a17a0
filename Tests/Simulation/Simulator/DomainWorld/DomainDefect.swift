/// A deliberate bug in the shell around the core, for the tests that must notice it.
package enum DomainDefect: Hashable, Sendable, CaseIterable {
    /// Programs start and go on without their lease.
    case ignoresLease
    /// A holder overwrites its copy with any offer.
    case overwritesCopies
    /// A former home deletes its volumes, whatever they hold.
    case deletesFormerData
    /// Programs start on whatever directory is there.
    case skipsGate
    /// A move adopts the copy from before the stop.
    case skipsLastPass
    /// No job runs a second time.
    case neverRetries
    /// `mesh volume accept` changes nothing.
    case acceptsNothing
    /// An adopted directory gets its marker only at its first start.
    case adoptsUnmarked
    /// A copy's record is written after its content, and not with it.
    case publishesLater
    /// A host answers for its volumes by their records, without a look at their directories.
    case trustsRecords
    /// A volume counts as in use while a program uses another one of its group.
    case sharesUse
    /// An agent drops the job of a takeover.
    case neverTakesOver
    /// An apply chooses the home of each service without the others.
    case ignoresGroup
}
