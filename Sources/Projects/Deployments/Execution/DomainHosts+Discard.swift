// Asks other hosts to discard a project's data.

import AgentLogic
import HostClient
import HostSupport
import Placement
import Volumes

extension DomainHosts {
    /// Asks `host` to discard `data`, and returns one line of text per change.
    func requestDataDiscard(_ data: ServiceDataDiscardRequest, onHost host: String) throws(CommandError)
        -> [String]
    {
        try CommandError.withHostPrefix(host) {
            let link = try AuthenticatedHostConnection(to: host, runner.paths)
            try link.send(.query(data.query.encoded))
            let lines: [JSON] =
                JSON(parsing: try link.receiveBytesResponse(within: AuthenticatedHostConnection.workSeconds))?
                .list ?? []
            _ = try link.receiveResponse()
            return lines.compactMap(\.text).map { "\($0) (on \(host))" }
        }
    }

    /// Waits for a few seconds at most until no live host reports having these volumes or copies of them. The next `up` uses the
    /// hosts' reports to choose where to store the volumes.
    func waitUntilNoHostReports(_ volumes: [String]) throws(CommandError) {
        try waitUntilAllLiveHostsSatisfy {
            $0.volumes.isDisjoint(with: volumes) && $0.details.volumeCopies(containingAnyOf: volumes).isEmpty
        }
    }
}
