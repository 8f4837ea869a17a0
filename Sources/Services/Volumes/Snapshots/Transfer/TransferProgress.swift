// Formats the progress of a long transfer, which the home host reports to the waiting command.

import HostClient
import HostSupport
import Primitives
import SystemIO

package struct TransferProgress {
    /// The phrase that follows the byte count, such as `sent to b`.
    private let action: String
    private let begin: Int
    private var dueAt: Int
    private var sent = 0
    /// The expected total in bytes, or nil if the receiver doesn't report it, as in release 0.2.0.
    var expected: Int?

    /// - Parameter now: the current time, from `MonotonicTime.millisecondsExcludingSuspend`.
    init(_ action: String, at now: Int) {
        self.action = action
        begin = now
        dueAt = now + 2_000
    }

    /// Adds transferred bytes, and returns a progress line if one is due. The interval between lines grows to at most a minute.
    mutating func addBytesAndFormatProgressIfDue(_ bytes: Int, at now: Int) -> String? {
        sent = min(sent + bytes, expected ?? .max)
        guard now >= dueAt else { return nil }
        dueAt = now + min(60_000, max(2_000, (now - begin) / 5))
        let whole = expected.map { " of \(HumanReadable.bytes($0))" } ?? ""
        return "mesh: \(HumanReadable.bytes(sent))\(whole) \(action)\n"
    }

    /// Runs `work` on the host that stores the volume. If `isWanted` is true, any messages for the user that `work` emits are
    /// sent over `link` to the requesting host.
    package static func withNoticesForwarded<Value>(
        to link: AuthenticatedHostConnection, if isWanted: Bool, during work: () throws -> Value
    )
        rethrows -> Value
    {
        guard isWanted else { return try work() }
        // This is safe because a job runs on a single thread.
        nonisolated(unsafe) let link = link
        return try UserNotices.deliverNotices(to: { try? link.send(.notice($0)) }, during: work)
    }
}

extension AuthenticatedHostConnection {
    /// Asks the host that stores the volume to update the volume's copy on `host` (`HostMessage.renew`), and prints the progress
    /// messages that come back.
    package func requestVolumeCopyUpdate(
        _ volume: String, targetHost host: String, isFinalPass isLast: Bool, workloads: [String] = []
    )
        throws
        -> HostMessage
    {
        var answer = try request(
            .renew(volume: volume, to: host, isLast: isLast, wantsNotices: true, workloads: workloads))
        while case .notice(let text) = answer {
            for line in text.split(separator: "\n") { UserNotices.send(Table.sanitized(String(line)) + "\n") }
            answer = try self.receiveResponse()
        }
        return answer
    }
}
