import Primitives

/// The state's settings: those from the workload's configuration, and those that CONFIG SET may change.
package struct StateConfiguration: Sendable {
    package enum Consistency: String, Sendable {
        case none, eventual, strong

        var mode: RedisCommand.ConsistencyModes {
            switch self {
            case .none: .none
            case .eventual: .eventual
            case .strong: .strong
            }
        }
    }

    /// The policy for commands that are atomic only on the local replica, not across replicas.
    package enum ConditionalWritePolicy: String, Sendable {
        case allow, warn, deny
    }

    package var consistency = Consistency.none
    package var conditional = ConditionalWritePolicy.allow
    /// The password that AUTH requires, or nil if none is configured.
    package var password: ByteString?
    /// The memory limit in bytes, or 0 for no limit.
    package var memoryMaximum = 0
    /// Work on at least this many elements may run in a background job. `Int.max` disables background jobs.
    package var largeElements = Int.max
    package var clientsMaximum = Limits.stateClientsMaximum
    /// Whether commands with the `protected` flag may run. Only tests set this, to enable DEBUG. However, no command has the
    /// flag, so DEBUG runs regardless.
    package var allowsDebug = false
    package var keyspace = KeyspaceSettings()
    package var system = ServerClocksAndRandomness()
    /// The port that INFO reports.
    package var port: UInt16 = 6379
    /// Settings that are stored as text for CONFIG GET. Most have no effect.
    var remembered: [(name: String, value: ByteString)] = StateConfiguration.defaults

    package init() {}
}
