// The result of one history of a DomainWorld.

package struct DomainOutcome: Sendable {
    package enum Invariant: Hashable, Sendable, CaseIterable {
        /// No two hosts write to a volume at once.
        case oneWriter
        /// No apply gives a volume a second home.
        case oneHome
        /// mesh never destroys the last instance of an acknowledged write.
        case keepsWrites
        /// No program starts on empty or older data while a host that answers has newer, unless a person chose it.
        case startsOnNewest
        /// A move loses nothing.
        case movesAll
        /// After the faults each service runs with its copies, at the latest after the command that mesh prints.
        case recovers
        /// From a settled state, a host's loss has the forecast's kind of outcome, and at most its age.
        case forecastHolds
    }

    package struct Violation: Hashable, Sendable {
        package let invariant: Invariant
        package let text: String
    }

    package enum Event: Hashable, Sendable, CaseIterable {
        case copy, copySetAside, deletion, hold, takeover, repair, move, lostHome, acceptance, restoration
        case crashBetweenSteps, lostAnswer, rejoining, forecast
        /// Two hosts write, after a person has declared a running host off.
        case twoWritersAfterOff
        /// Two hosts write, while a host whose whole state was set back or lost has yet to hear the others.
        case twoWritersAfterAmnesia
        /// A copy that 0.2.0 has stored is replaced by data that lacks its writes.
        case lossWithoutLineage
        /// A service lacks a copy until a person removes one of a later epoch, as its holder advises.
        case newerCopyRemoved
    }

    package internal(set) var violation: Violation?
    package internal(set) var counts: [Event: Int] = [:]
    package internal(set) var ticks = 0
    /// A line for each event; empty unless the run was asked for it.
    package internal(set) var trace: [String] = []
}
