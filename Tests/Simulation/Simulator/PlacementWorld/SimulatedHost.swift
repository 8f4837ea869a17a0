// A host of a PlacementWorld: its placer, its runner, and what it knows of the shared state.

import Identity
import Placement
import Primitives
import Workloads

package struct SimulatedHost {
    /// A program that the host's runner has.
    package struct Program {
        package var launch: HostPlacer.Launch
        package var begun: MonotonicTime
    }

    package let name: String
    package var placer: HostPlacer
    package var facts = HostPlacer.Facts()
    package var programs: [Slot: Program] = [:]
    package var isAlive = true
    /// Its processes stand still until then.
    package var pausedUntil: MonotonicTime?
    /// Whether nothing that it starts begins, as with a full disk.
    package var isSick = false
    /// Whether its runner starts nothing, and says nothing of it.
    package var startsNothing = false
    /// Until then it has begun again, and has found no other host yet.
    package var deafUntil = MonotonicTime(nanoseconds: 0)
    /// On which side of a cut it is.
    package var side = 0
    package var beat: UInt64 = 0
    /// Specs with their stamps, as its replica of the state has them.
    package var specs: [WorkloadName: (stamp: UInt64, spec: PlacedSpec)] = [:]
    /// Until then it has just begun, and decides nothing.
    package var listensUntil = MonotonicTime(nanoseconds: 0)
    /// When it decides next; nil where nothing is due.
    var decidesAt: MonotonicTime?
    /// Of each other host, the last host status that was sent there.
    var shown: HostStatus?

    init(_ name: String, begun: UInt64) {
        self.name = name
        placer = HostPlacer(host: name, begun: begun)
    }
}

/// What became of a history, in numbers.
package struct PlacementTally {
    package var starts = 0
    package var ends = 0
    /// Why programs were ended, with how often.
    package var reasons: [String: Int] = [:]
    /// Each time a host had promised more than it has.
    package var overbooked: [String] = []
    /// Each time something began that must never run twice, and ran elsewhere.
    package var doubled: [String] = []
    /// From the spec to the start of each slot's first program, in milliseconds.
    package var delays: [UInt64] = []
}
