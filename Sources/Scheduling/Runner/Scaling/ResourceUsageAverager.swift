// Computes the average resource usage of instances from samples. Does no I/O.

import Placement
import Primitives
import SystemIO
import Workloads

struct ResourceUsageAverager {
    private struct SampleSeries {
        let process: Int32
        var samples: [(time: MonotonicTime, usage: ProcessUsage)]
    }

    private var series: [Slot: SampleSeries] = [:]

    /// Adds a usage sample.
    ///
    /// - Parameter process: the instance's launcher. Samples of an earlier launcher are discarded.
    mutating func addSample(
        for slot: Slot, launcherPID process: Int32, usage: ProcessUsage, at now: MonotonicTime
    ) {
        var known = series[slot] ?? SampleSeries(process: process, samples: [])
        if known.process != process { known = SampleSeries(process: process, samples: []) }
        known.samples.removeAll { now - $0.time > Limits.usageWindow }
        known.samples.append((now, usage))
        series[slot] = known
    }

    mutating func retainSamples(only slots: Set<Slot>) { series = series.filter { slots.contains($0.key) } }

    /// The average CPU usage and the latest memory usage of each instance that has at least two samples.
    var usages: [Slot: WorkloadAutoscaler.Usage] {
        series.compactMapValues { known in
            guard let first = known.samples.first, let last = known.samples.last, first.time < last.time
            else {
                return nil
            }
            // Clamp the difference at zero, because the total of CPU ticks drops when a program's child processes are orphaned.
            let ticks = last.usage.ticks - min(last.usage.ticks, first.usage.ticks)
            let milliseconds = max(1, (last.time - first.time).milliseconds)
            return WorkloadAutoscaler.Usage(
                processors: ticks * 1_000_000 / ProcessUsage.ticksPerSecond / milliseconds,
                memory: last.usage.memory)
        }
    }
}

extension Limits {
    /// How often the usage of autoscaled instances is sampled.
    static let usageDuration = MonotonicTime.Duration.seconds(5)
    static let usageWindow = MonotonicTime.Duration.seconds(16)
}
