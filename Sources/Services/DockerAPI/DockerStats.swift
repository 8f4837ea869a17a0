// Implements `GET /containers/ID/stats`: a program's CPU time and memory. A stopped program reports zeros, as in Docker.

import CLinuxShims
import Glibc
import HostSupport
import Primitives
import SystemIO
import Workloads

struct DockerStats {
    private struct UsageReading {
        /// The time of the reading, in seconds since 1970.
        var time = 0
        var usage = ProcessUsage()
        /// The time on a monotonic clock.
        var milliseconds = 0
    }

    static var processors: Int { max(1, sysconf(Int32(_SC_NPROCESSORS_ONLN))) }
    static var hostMemory: Int { sysconf(Int32(_SC_PHYS_PAGES)) * Int(getpagesize()) }

    private let container: DockerContainer
    /// A pidfd of the launcher, which detects its exit even if its process ID is reused; -1 if no launcher runs on this host.
    private let launcher: Int32
    /// The container's index among the service's running instances on its host.
    private let rank: Int
    private let others: RemoteUsageCache

    init(_ container: DockerContainer, among all: [DockerContainer], _ others: RemoteUsageCache) {
        self.container = container
        self.others = others
        rank = container.sameServiceContainers(in: all).count {
            $0.state == .running && $0.slot < container.slot
        }
        launcher = container.host == nil && container.run > 0 ? mesh_pidfd_open(pid_t(container.run)) : -1
    }

    private var hasEnded: Bool { Poll.hasInput(launcher) }

    /// Reads the container's current usage.
    ///
    /// - Parameter age: the maximum age of a cached reading from another host, in milliseconds.
    private func readUsage(maximumAge age: Int) -> UsageReading {
        var reading = UsageReading(
            time: WallTime.currentSeconds(), milliseconds: MonotonicTime.millisecondsExcludingSuspend())
        if let host = container.host, container.state == .running {
            let found = others.instanceUsages(of: container.slot.workload, on: host, maximumAge: age)
            reading.milliseconds = found.milliseconds
            reading.usage = found.usages.dropFirst(rank).first ?? ProcessUsage()
        } else if launcher >= 0, !hasEnded {
            reading.usage = ProcessUsage(below: pid_t(container.run), isExact: true)
        }
        return reading
    }

    /// Returns one stats object.
    ///
    /// - Parameter isAtOnce: returns immediately, without a second reading to compare with.
    func sampleJSON(isOneShot isAtOnce: Bool) -> JSON {
        let first = readUsage(maximumAge: RemoteUsageCache.usualAge)
        guard !isAtOnce else { return statsJSON(first, after: UsageReading()) }
        sleep(1)
        return statsJSON(readUsage(maximumAge: 900), after: first)
    }

    /// Streams a sample every second, until the client disconnects or a program on this host exits.
    func streamSamples(to stream: ChunkedResponseWriter) {
        var before = UsageReading()
        var last = UsageReading()
        while !hasEnded {
            let reading = readUsage(maximumAge: before.time == 0 ? 900 : RemoteUsageCache.usualAge)
            if reading.milliseconds != last.milliseconds { before = last }
            last = reading
            guard stream.send(Array("\(statsJSON(last, after: before))\n".utf8)),
                stream.sleepWhileConnected(milliseconds: 1_000)
            else { return }
        }
        stream.end()
    }

    private func statsJSON(_ reading: UsageReading, after before: UsageReading) -> JSON {
        func cpuStatsJSON(_ reading: UsageReading) -> JSON {
            let nanoseconds = reading.usage.ticks &* (1_000_000_000 / ProcessUsage.ticksPerSecond)
            return .object([
                "cpu_usage": .object(["total_usage": .number(Int(clamping: nanoseconds))]),
                // The elapsed time of all CPUs, from which clients compute a percentage.
                "system_cpu_usage": .number(reading.milliseconds * 1_000_000 * DockerStats.processors),
                "online_cpus": .number(DockerStats.processors),
            ])
        }
        let limit =
            container.limits.memory > 0 ? Int(clamping: container.limits.memory) : DockerStats.hostMemory
        return .object([
            "id": .text(container.id), "name": .text("/" + container.name),
            "read": .text(WallTime.rfc3339(seconds: reading.time)),
            "preread": .text(WallTime.rfc3339(seconds: before.time)), "cpu_stats": cpuStatsJSON(reading),
            "precpu_stats": cpuStatsJSON(before),
            "memory_stats": .object([
                "usage": .number(Int(clamping: reading.usage.memory)), "limit": .number(limit),
                "stats": .object(["inactive_file": .number(0)]),
            ]),
            "pids_stats": .object([]), "blkio_stats": .object([]), "networks": .object([]),
        ])
    }
}
