// Waits for a condition on the runner's orders, hosts and instances.
//
// Theory of operation
//
//   The client learns the runner's revision, checks the condition, and waits for a later revision. A change during the check has
//   already incremented the revision, so none is missed. The watch has its own connection, because its response may arrive at
//   any time, and because a 0.2.0 runner closes the connection on an unknown request.

import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

extension RunnerClient {
    /// Milliseconds between checks of a condition that also depends on the time, or on the node.
    package static let clockRecheck: Int = 250
    /// The interval between checks, in milliseconds, for a condition that depends on a sidecar's answer as well as on the runner.
    package static let sidecarRecheck: Int = 20

    /// Waits until a condition is met. It is checked now, after each change at the runner, and at the deadline.
    ///
    /// - Parameters:
    ///   - deadline: in `MonotonicTime.millisecondsExcludingSuspend`.
    ///   - recheck: the longest time between two checks, in milliseconds. The default serves to detect a runner that hangs.
    /// - Returns: false if the deadline came first.
    @discardableResult
    package func wait<Failure: Error>(
        deadline: Int?, recheckMilliseconds recheck: Int = 10_000, until isMet: () throws(Failure) -> Bool
    ) throws(Failure) -> Bool {
        var watch: RunnerStateWatcher?
        while true {
            let begin: Int = MonotonicTime.millisecondsExcludingSuspend()
            if try isMet() { return true }
            if let deadline, begin >= deadline { return false }
            let now: Int = MonotonicTime.millisecondsExcludingSuspend()
            // Pause between checks, because a large domain changes constantly and its runner needs time for other work.
            usleep(UInt32(min(200, max(10, now - begin))) * 1_000)
            watch = watch ?? RunnerStateWatcher(paths)
            watch?.waitForChange(
                milliseconds: min(now + recheck, deadline ?? .max)
                    - MonotonicTime.millisecondsExcludingSuspend())
        }
    }

    /// Waits until `check` returns a value. There is no deadline, so `check` must enforce its own.
    package func wait<Value, Failure: Error>(
        recheckMilliseconds recheck: Int, for check: () throws(Failure) -> Value?
    )
        throws(Failure) -> Value
    {
        var result: Value?
        try wait(deadline: nil, recheckMilliseconds: recheck) { () throws(Failure) in
            result = try check()
            return result != nil
        }
        guard let result else { preconditionFailure("a wait without a deadline has ended early") }
        return result
    }
}
