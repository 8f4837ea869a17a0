/// Delays the launcher's exit until a sidecar has accepted the exited program's last outgoing connections.
///
/// While a sidecar is being replaced, those connections and their data wait in the listening sockets that the launcher holds.
struct ExitDelayForPendingConnections {
    /// The longest delay of the exit, in nanoseconds. Replacing a sidecar takes about 0.1 s, and the new sidecar may then retry
    /// connections to the called workloads for 2 s.
    private static let timeout: UInt64 = 4_000_000_000
    private static let pause: UInt64 = 2_000_000

    private var deadline: UInt64?
    /// When to check again, in nanoseconds.
    private(set) var next: UInt64?

    /// Returns whether the launcher may exit now. Prints an error if connections are still undelivered at the timeout.
    mutating func canLauncherExit(sidecar: SidecarSupervisor, at now: UInt64) -> Bool {
        // Once the exit has been delayed, also wait until the sidecar is ready. A sidecar that shuts down before it is ready
        // drops the connections that it has accepted.
        guard sidecar.hasWaitingCalls || deadline != nil && !sidecar.isReady else { return true }
        let deadline: UInt64 = self.deadline ?? now &+ ExitDelayForPendingConnections.timeout
        self.deadline = deadline
        next = now &+ ExitDelayForPendingConnections.pause
        guard now >= deadline else { return false }
        StandardStreams.printError(
            "the program's last connections weren't delivered: no sidecar accepted them within "
                + "\(ExitDelayForPendingConnections.timeout / 1_000_000_000) s of its exit")
        return true
    }
}
