// A host that shuts down waits until its last status has had time to reach the other hosts.

import Identity
import Primitives

/// Delays this host's shutdown until the other hosts have probably received the status report that announces it. Otherwise they
/// would treat the shutdown as a failure, and replace instances that should wait for the reboot. Hosts don't acknowledge status
/// reports. Instead, two heartbeats that arrive after the report was written count as evidence of a working connection.
struct ShutdownAnnouncementWait {
    let deadline: MonotonicTime
    private var writtenAt: MonotonicTime?
    private var connectedAt: MonotonicTime?

    init(at now: MonotonicTime) { deadline = now + Limits.shutdownAnnouncementTimeout }

    /// Returns whether the shutdown may continue.
    ///
    /// - Parameters:
    ///   - isWritten: whether the status that announces the shutdown has been queued for writing to the shared store.
    ///   - isAlone: whether all other hosts are known to be down.
    ///   - lastHeartbeat: when another host's heartbeat last arrived.
    mutating func pollWhetherShutdownMayContinue(
        isStatusWritten isWritten: Bool, areOtherHostsDown isAlone: Bool, lastHeartbeat: MonotonicTime?,
        at now: MonotonicTime
    ) -> Bool {
        guard now < deadline, !isAlone else { return true }
        if isWritten, writtenAt == nil { writtenAt = now }
        guard let writtenAt, let lastHeartbeat, lastHeartbeat > writtenAt else { return false }
        let first: MonotonicTime = connectedAt ?? lastHeartbeat
        connectedAt = first
        return lastHeartbeat - first >= .milliseconds(500)
    }
}

extension Limits {
    static let shutdownAnnouncementTimeout: MonotonicTime.Duration = .seconds(10)
}
