/// Delays the end of a launch until a sidecar has accepted the exited program's last connections.
///
/// While a sidecar is replaced, those connections and their bytes wait in the listeners that the launcher keeps.
struct WaitingCalls {
    /// In nanoseconds. A replacement takes about 0.1 s, and its callees answer within two more.
    private static let timeout: UInt64 = 4_000_000_000
    private static let pause: UInt64 = 2_000_000

    private var deadline: UInt64?
    /// When to check again, in nanoseconds.
    private(set) var next: UInt64?

    /// Whether the launch may end now. Reports the connections that it gives up.
    mutating func mayEnd(_ sidecar: SidecarSupervision, at now: UInt64) -> Bool {
        // A sidecar that has accepted a connection before it is ready would drop it at the end.
        guard sidecar.hasWaitingCalls || deadline != nil && !sidecar.isReady else { return true }
        let deadline: UInt64 = self.deadline ?? now &+ WaitingCalls.timeout
        self.deadline = deadline
        next = now &+ WaitingCalls.pause
        guard now >= deadline else { return false }
        StandardStreams.printError(
            "the program's last connections weren't delivered: no sidecar accepted them within "
                + "\(WaitingCalls.timeout / 1_000_000_000) s of its exit")
        return true
    }
}
