// The progress of a long transfer, on its way from the home to the command that waits for it.

import HostClient
import HostSupport
import Primitives
import SystemIO

package struct TransferProgress {
    /// Such as `sent to b`.
    private let action: String
    private let begin: Int
    private var dueAt: Int
    private var sent = 0
    /// Nil where the holder doesn't tell, as 0.2.0.
    var expected: Int?

    /// - Parameter now: by `MonotonicTime.awakeMilliseconds`.
    init(_ action: String, at now: Int) {
        self.action = action
        begin = now
        dueAt = now + 2_000
    }

    /// - Returns: a line where one is due. They grow rarer, up to one a minute.
    mutating func add(_ bytes: Int, at now: Int) -> String? {
        sent = min(sent + bytes, expected ?? .max)
        guard now >= dueAt else { return nil }
        dueAt = now + min(60_000, max(2_000, (now - begin) / 5))
        let whole = expected.map { " of \(Amount.bytes($0))" } ?? ""
        return "mesh: \(Amount.bytes(sent))\(whole) \(action)\n"
    }

    /// A home's part: passes the notices of its work on to the caller.
    package static func report<Value>(to link: HostLink, if isWanted: Bool, during work: () throws -> Value)
        rethrows -> Value
    {
        guard isWanted else { return try work() }
        // A job has one thread.
        nonisolated(unsafe) let link = link
        return try Notices.deliver(to: { try? link.send(.notice($0)) }, during: work)
    }
}

extension HostLink {
    /// Asks a home for `HostMessage.renew`, and shows its progress as notices.
    package func renew(_ volume: String, to host: String, isLast: Bool, workloads: [String] = []) throws
        -> HostMessage
    {
        var answer = try ask(
            .renew(volume: volume, to: host, isLast: isLast, wantsNotices: true, workloads: workloads))
        while case .notice(let text) = answer {
            for line in text.split(separator: "\n") { Notices.send(Table.visible(String(line)) + "\n") }
            answer = try self.answer()
        }
        return answer
    }
}
