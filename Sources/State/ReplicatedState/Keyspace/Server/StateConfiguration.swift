import Primitives

/// The state's settings: those from the workload's configuration, and those that CONFIG SET may change.
package struct StateConfiguration: Sendable {
    package enum Consistency: String, Sendable {
        case none, eventual, strong

        var mode: RedisCommand.Modes {
            switch self {
            case .none: .none
            case .eventual: .eventual
            case .strong: .strong
            }
        }
    }

    /// The treatment of commands that are atomic on their own replica only.
    package enum Conditional: String, Sendable {
        case allow, warn, deny
    }

    package var consistency = Consistency.none
    package var conditional = Conditional.allow
    /// nil: nobody has to say AUTH.
    package var password: ByteString?
    /// Bytes that the state may take; 0: any number.
    package var memoryMaximum = 0
    /// Work on so many elements goes to background jobs; `max`: the shell runs none.
    package var largeElements = Int.max
    package var clientsMaximum = Limits.stateClientsMaximum
    /// Whether DEBUG is there, for tests.
    package var allowsDebug = false
    package var keyspace = KeyspaceSettings()
    package var system = StateSystem()
    /// The port that INFO tells.
    package var port: UInt16 = 6379
    /// Settings that are kept as their text. Most change nothing.
    var remembered: [(name: String, value: ByteString)] = StateConfiguration.defaults

    package init() {}
}
