// Has other hosts give up a project's data.

import AgentLogic
import HostClient
import HostSupport
import Placement
import Volumes

extension DomainHosts {
    /// - Returns: a line for each change.
    func discard(_ data: DataDiscard, on host: String) throws(CommandError) -> [String] {
        try CommandError.at(host) {
            let link = try HostLink(to: host, runner.paths)
            try link.send(.query(data.query.encoded))
            let lines: [JSON] = JSON(parsing: try link.answerBytes(within: HostLink.workSeconds))?.list ?? []
            _ = try link.answer()
            return lines.compactMap(\.text).map { "\($0) (on \(host))" }
        }
    }

    /// The next `up` chooses homes by the hosts' statuses, which mustn't list the former volumes.
    func waitUntilUnlisted(_ volumes: [String]) throws(CommandError) {
        try waitForStatuses { $0.volumes.isDisjoint(with: volumes) && $0.details.copies(of: volumes).isEmpty }
    }
}
