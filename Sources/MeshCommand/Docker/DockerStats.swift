// `GET /containers/ID/stats`: the processor time and memory of a program on this host. One on another host has zeros, as a
// container of docker has that doesn't run.

import CLinuxShims
import Glibc
import SidecarProtocol
import SystemIO

struct DockerStats {
    private struct Reading {
        var time = "0001-01-01T00:00:00Z"
        var usage = ProcessUsage()
        /// The time of all processors, against which clients compute a share.
        var systemNanoseconds = 0
    }

    static var processors: Int { max(1, sysconf(Int32(_SC_NPROCESSORS_ONLN))) }
    static var hostMemory: Int { sysconf(Int32(_SC_PHYS_PAGES)) * Int(getpagesize()) }

    private let container: DockerContainer
    /// Readable once the launcher has ended, whose id may then be another process's; -1 where none runs here.
    private let launcher: Int32

    init(_ container: DockerContainer) {
        self.container = container
        launcher = container.host == nil && container.run > 0 ? mesh_pidfd_open(pid_t(container.run)) : -1
    }

    private var hasEnded: Bool {
        var polled = pollfd(fd: launcher, events: Int16(POLLIN), revents: 0)
        return poll(&polled, 1, 0) > 0
    }

    private func read() -> Reading {
        Reading(
            time: WallClock.rfc3339(WallClock.now()),
            usage: launcher < 0 || hasEnded
                ? ProcessUsage() : ProcessUsage(below: pid_t(container.run), isExact: true),
            systemNanoseconds: monotonicMilliseconds() * 1_000_000 * DockerStats.processors)
    }

    /// - Parameter isAtOnce: without the reading of a second before.
    func sample(isAtOnce: Bool) -> JSON {
        guard !isAtOnce else { return json(read(), after: Reading()) }
        let before = read()
        sleep(1)
        return json(read(), after: before)
    }

    /// A sample each second, until the program ends.
    func send(to stream: HTTPStream) {
        var before = Reading()
        while !hasEnded {
            let reading = read()
            guard stream.send(Array("\(json(reading, after: before))\n".utf8)),
                stream.wait(milliseconds: 1_000)
            else { return }
            before = reading
        }
        stream.end()
    }

    private func json(_ reading: Reading, after before: Reading) -> JSON {
        func processor(_ reading: Reading) -> JSON {
            let nanoseconds = reading.usage.ticks &* (1_000_000_000 / ProcessUsage.ticksPerSecond)
            return .object([
                "cpu_usage": .object(["total_usage": .number(Int(clamping: nanoseconds))]),
                "system_cpu_usage": .number(reading.systemNanoseconds),
                "online_cpus": .number(DockerStats.processors),
            ])
        }
        let limit =
            container.limits.memory > 0 ? Int(clamping: container.limits.memory) : DockerStats.hostMemory
        return .object([
            "id": .text(container.id), "name": .text("/" + container.name), "read": .text(reading.time),
            "preread": .text(before.time), "cpu_stats": processor(reading), "precpu_stats": processor(before),
            "memory_stats": .object([
                "usage": .number(Int(clamping: reading.usage.memory)), "limit": .number(limit),
                "stats": .object(["inactive_file": .number(0)]),
            ]),
            "pids_stats": .object([]), "blkio_stats": .object([]), "networks": .object([]),
        ])
    }
}
