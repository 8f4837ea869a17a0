// Samples this host's memory and disk pressure, and detects changes to its volumes.

import Placement
import Primitives
import SystemIO
import Workloads

final class HostResourceProbe {
    private var pressure = ResourcePressureMonitor()
    private var measuresAt = MonotonicTime(nanoseconds: 0)
    private var volumesStamp: [FileModificationStamp] = []

    var isPressureRising: Bool { pressure.isLastReadingBad }

    /// Makes the next measurement due.
    func forceMeasurement(at now: MonotonicTime) { measuresAt = now }

    /// Samples memory and disk pressure and detects changes to the volumes, if a measurement is due.
    func measureIfDue(_ placing: PlacementContext, at now: MonotonicTime) {
        guard placing.store != nil, measuresAt <= now else { return }
        measuresAt = now + Limits.heartbeatInterval / 2
        if case let stamp = VolumeLastUseTracker.watchedPaths(placing.paths).map(FileModificationStamp.init),
            stamp != volumesStamp
        {
            volumesStamp = stamp
            placing.store?.nextCheckAt = now
            placing.isOutdated = true
        }
        pressure.updatePressure(with: ResourcePressureMonitor.Reading(of: placing.paths), at: now)
        if placing.facts.details.pressure != pressure.pressure {
            placing.facts.details.pressure = pressure.pressure
            placing.isOutdated = true
        }
    }
}
