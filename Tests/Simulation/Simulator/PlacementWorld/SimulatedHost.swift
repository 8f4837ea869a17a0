// A host of a PlacementWorld: its placer, its runner, and what it knows of the shared state.

import Identity
import Placement
import Primitives
import Workloads

package struct SimulatedHost {
    /// A program that the host's runner has.
    package struct Program {
        package var launch: HostPlacer.LocalInstance
        package var begun: MonotonicTime
    }

    package let name: String
    package var placer: HostPlacer
    package var facts = HostPlacer.LocalHostState()
    package var programs: [Slot: Program] = [:]
    package var isAlive = true
    /// The host's processes are paused until this time.
    package var pausedUntil: MonotonicTime?
    /// Whether every start of a program fails, as with a full disk.
    package var isSick = false
    /// Whether its runner starts nothing, and says nothing of it.
    package var startsNothing = false
    /// Until this time the restarted host hasn't found any other host.
    package var deafUntil = MonotonicTime(nanoseconds: 0)
    /// The host's side of a partition.
    package var side = 0
    /// Whether it is of 0.2.0, whose heartbeats go to all and ask for nothing.
    package var isEarlier = false
    /// When its next heartbeat is due; nil before the first.
    var beatsAt: MonotonicTime?
    /// When its next status may be sent.
    var showsAt = MonotonicTime(nanoseconds: 0)
    /// Specs with their stamps, as its replica of the state has them.
    package var specs: [WorkloadName: (stamp: UInt64, spec: SchedulingSpec)] = [:]
    /// Until this time the newly started host decides nothing.
    package var listensUntil = MonotonicTime(nanoseconds: 0)
    /// When it decides next; nil where nothing is due.
    var decidesAt: MonotonicTime?
    /// This host's status as it was last sent to the others.
    var shown: HostStatus?

    init(_ name: String, begun: UInt64) {
        self.name = name
        placer = HostPlacer(host: name, begun: begun)
    }
}

/// The statistics of a history.
package struct PlacementTally {
    package var starts = 0
    package var ends = 0
    package var heartbeatBytes = 0
    /// Why programs were ended, with how often.
    package var reasons: [String: Int] = [:]
    /// Each time a host had promised more than it has.
    package var overbooked: [String] = []
    /// Each start of a program that must never run twice while it ran elsewhere.
    package var doubled: [String] = []
    /// From the spec to the start of each slot's first program, in milliseconds.
    package var delays: [UInt64] = []
}
