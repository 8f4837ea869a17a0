/// Delivers progress messages and warnings from library code to a receiver that the command installs.
package enum UserNotices {
    @TaskLocal private static var receiver: (@Sendable (String) -> Void)?

    /// Sends a notice to the current receiver, if any.
    ///
    /// - Parameter text: complete lines, including their newlines.
    package static func send(_ text: String) { receiver?(text) }

    /// Runs `work` and passes the notices that it sends to `receiver`, including those from processes that it forks.
    package static func deliverNotices<Value>(
        to receiver: @escaping @Sendable (String) -> Void, during work: () throws -> Value
    ) rethrows -> Value {
        try $receiver.withValue(receiver, operation: work)
    }
}
