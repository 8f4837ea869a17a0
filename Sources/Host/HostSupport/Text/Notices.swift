/// Progress and warnings that arise in the middle of a library's work. The library's caller decides where they go.
package enum Notices {
    @TaskLocal private static var receiver: (@Sendable (String) -> Void)?

    /// - Parameter text: whole lines.
    package static func send(_ text: String) { receiver?(text) }

    /// Gives `receiver` the notices that `work` sends, also in processes that it forks.
    package static func deliver<Value>(
        to receiver: @escaping @Sendable (String) -> Void, during work: () throws -> Value
    ) rethrows -> Value {
        try $receiver.withValue(receiver, operation: work)
    }
}
