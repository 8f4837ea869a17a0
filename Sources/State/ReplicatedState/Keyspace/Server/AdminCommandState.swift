import Primitives

/// The server's state for administrative commands, such as ACL, SLOWLOG and MONITOR. Ordinary commands don't access this state
/// while `StateServer.isGuarded` is false, unless they are slow enough to be logged.
final class AdminCommandState {
    // MARK: Users and function libraries, loaded from the state store

    /// The ACL users by name. The default user is included only while it differs from `ACLUser.unrestricted`.
    var users: [ByteString: ACLUser] = [:]
    var hasHadUsers = false
    var libraries: [ByteString: ScriptLibrary] = [:]
    /// The functions by lower-case name.
    var functions: [ByteString: (library: ScriptLibrary, function: ScriptLibrary.Function)] = [:]

    // MARK: Local state that is neither replicated nor saved

    /// The entries of ACL LOG, newest first.
    var denials: [ACLLogEntry] = []
    /// The entries of SLOWLOG, newest last.
    var slowCalls: [SlowLogEntry] = []
    var slowCallCount = 0
    var latencies: [String: LatencyHistory] = [:]
    var monitors: [ClientID] = []
    /// The output to send to MONITOR clients once the current request is answered.
    var monitorLines: [UInt8] = []
    var pause: (end: MonotonicTime, isOfAll: Bool)?
    /// Clients whose next request is waiting for CLIENT PAUSE to end.
    var held: [ClientID] = []
    /// The time of the next check for idle connections.
    var nextIdleLook: MonotonicTime?
    /// The last error that a command of the running script returned. That error is already counted in the statistics.
    var scriptError: ByteString?
    /// The keys that the running script declared.
    var scriptKeys: [ByteString] = []
}

/// The server's access to clocks and randomness. The defaults are for simulations, in which commands take no time.
package struct ServerClocksAndRandomness: Sendable {
    /// Returns monotonic time in nanoseconds, for measuring how long commands take.
    package var clock: @convention(c) () -> UInt64 = { 0 }
    /// Returns the system and user CPU time of the process, in microseconds.
    package var processorTime: (@Sendable () -> (system: Int, user: Int))?
    /// Returns a random number that is secure enough for a password.
    package var secretNumber: (@Sendable () -> UInt64)?

    package init() {}
}

extension StateServer {
    /// Returns the value of the numeric setting `name`, or 0 if it isn't set to a number.
    func integerSetting(_ name: String) -> Int {
        Int(configuration.remembered.first { $0.name == name }?.value.integer ?? 0)
    }

    /// Recomputes the flags that every command checks. The flags depend on the ACL users, the MONITOR clients, CLIENT PAUSE and
    /// the settings.
    mutating func refreshPerCommandCheckFlags() {
        let isMonitored = !administration.monitors.isEmpty
        // Keep checking permissions once any user has existed, because a request may be in flight when the last user is removed.
        if !administration.users.isEmpty { administration.hasHadUsers = true }
        isGuarded = isMonitored || administration.hasHadUsers || administration.pause != nil
        observedDuration = isMonitored ? 0 : min(slowLogThreshold, latencyThreshold)
        let look = administration.nextIdleLook ?? now.monotonic
        administration.nextIdleLook = integerSetting("timeout") > 0 ? look : nil
        alarm = .earlier(administration.pause?.end, administration.nextIdleLook)
    }

    /// Handles the `alarm` timer: ends an expired CLIENT PAUSE, and closes idle connections.
    mutating func expirePauseAndCloseIdleClients() {
        if let pause = administration.pause, pause.end <= now.monotonic { endPause() }
        if let look = administration.nextIdleLook, look <= now.monotonic {
            administration.nextIdleLook = now.monotonic + .seconds(1)
            let timeout = MonotonicTime.Duration.seconds(UInt64(integerSetting("timeout")))
            for id in clients.keys.sorted() {
                guard let client = clients[id], now.monotonic - client.lastUse.monotonic > timeout,
                    client.blocked == nil, client.subscriptions == 0, !client.isMonitor, !client.isStalled,
                    client.isHungry
                else { continue }
                closeAfterOutput(client)
            }
        }
        refreshPerCommandCheckFlags()
    }
}
