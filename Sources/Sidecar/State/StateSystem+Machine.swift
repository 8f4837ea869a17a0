import CLinuxShims
import Glibc
import Primitives
import ReplicatedState
import SystemIO

extension ServerClocksAndRandomness {
    /// A `ServerClocksAndRandomness` that uses the real clock, random number generator and process CPU time.
    static var machine: ServerClocksAndRandomness {
        var system = ServerClocksAndRandomness()
        system.clock = { MonotonicTime.excludingSuspend().nanoseconds }
        system.processorTime = {
            var usage = rusage()
            getrusage(RUSAGE_SELF.rawValue, &usage)
            func microseconds(_ time: timeval) -> Int { time.tv_sec * 1_000_000 + time.tv_usec }
            return (microseconds(usage.ru_stime), microseconds(usage.ru_utime))
        }
        system.secretNumber = { UInt64.random(in: .min ... .max) }
        return system
    }
}
