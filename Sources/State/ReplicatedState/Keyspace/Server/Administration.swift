import Primitives

/// The server's state for administrative commands. No ordinary command looks here while `isGuarded` is false.
final class Administration {
    // MARK: As the catalog has them

    /// The default user is among them only while it differs from `AccessUser.unrestricted`.
    var users: [ByteString: AccessUser] = [:]
    var hasHadUsers = false
    var libraries: [ByteString: ScriptLibrary] = [:]
    /// The functions by lower-case name.
    var functions: [ByteString: (library: ScriptLibrary, function: ScriptLibrary.Function)] = [:]

    // MARK: Of this replica, until it ends

    /// The newest first.
    var denials: [AccessLogEntry] = []
    /// The newest last.
    var slowCalls: [SlowCall] = []
    var slowCallCount = 0
    var latencies: [String: LatencyEvent] = [:]
    var monitors: [ClientID] = []
    /// The lines that the monitors are sent once the request is answered.
    var monitorLines: [UInt8] = []
    var pause: (end: MonotonicTime, isOfAll: Bool)?
    /// Clients whose next request waits for the end of the pause.
    var held: [ClientID] = []
    /// When idle connections are looked for.
    var nextIdleLook: MonotonicTime?
    /// The error of the last command of the script that runs, which is counted already.
    var scriptError: ByteString?
    /// The keys that the running script declared.
    var scriptKeys: [ByteString] = []
}

/// The server's access to the machine. The defaults are a simulation's, in which commands take no time.
package struct StateSystem: Sendable {
    /// Monotonic nanoseconds. It is read once for each command.
    package var clock: @convention(c) () -> UInt64 = { 0 }
    /// Microseconds that the process has spent in the kernel, and outside it.
    package var processorTime: (@Sendable () -> (system: Int, user: Int))?
    /// A source of random numbers that are good enough for a password.
    package var secretNumber: (@Sendable () -> UInt64)?

    package init() {}
}

extension StateServer {
    /// A setting that is a number.
    func setting(_ name: String) -> Int {
        Int(configuration.remembered.first { $0.name == name }?.value.integer ?? 0)
    }

    /// Updates the flags that every command checks, from the users, monitors, pause and settings.
    mutating func settleGuards() {
        let isMonitored = !administration.monitors.isEmpty
        // A request of the last user may be under way when that user is removed.
        if !administration.users.isEmpty { administration.hasHadUsers = true }
        isGuarded = isMonitored || administration.hasHadUsers || administration.pause != nil
        observedDuration = isMonitored ? 0 : min(slowDuration, latencyDuration)
        let look = administration.nextIdleLook ?? now.monotonic
        administration.nextIdleLook = setting("timeout") > 0 ? look : nil
        alarm = .earlier(administration.pause?.end, administration.nextIdleLook)
    }

    /// The time of `alarm` has come.
    mutating func ring() {
        if let pause = administration.pause, pause.end <= now.monotonic { endPause() }
        if let look = administration.nextIdleLook, look <= now.monotonic {
            administration.nextIdleLook = now.monotonic + .seconds(1)
            let timeout = MonotonicTime.Duration.seconds(UInt64(setting("timeout")))
            for id in clients.keys.sorted() {
                guard let client = clients[id], now.monotonic - client.lastUse.monotonic > timeout,
                    client.blocked == nil, client.subscriptions == 0, !client.isMonitor, !client.isStalled,
                    client.isHungry
                else { continue }
                closeSoon(client)
            }
        }
        settleGuards()
    }
}
