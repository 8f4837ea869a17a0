// A single query to mesh-node, over its topics socket.

import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

package struct NodeQueryConnection: ~Copyable {
    package enum ReadResult: Equatable {
        case message(NodeMessage)
        /// The node closed the connection.
        case end
        case silence
        case malformed
    }

    private let connection: FrameConnection

    /// Connects to the node. Fails if no node is running.
    package init?(_ paths: MeshPaths) throws(CommandError) {
        guard
            let connection = try FrameConnection(
                paths.topicsSocket, of: "node", frameBytesMaximum: Limits.nodeFrameBytesMaximum)
        else { return nil }
        self.connection = connection
    }

    /// Sends a message. If the node has exited, the next read reports that.
    package func send(_ message: ClientMessage) { connection.send(message.encoded()) }

    /// Waits up to `seconds` for the next message.
    package func receive(within seconds: Int) -> ReadResult {
        switch connection.receive(within: seconds) {
        case .frame(let body): (try? NodeMessage(canonical: body)).map { .message($0) } ?? .malformed
        case .end: .end
        case .silence: .silence
        case .malformed: .malformed
        }
    }

    package static func hosts(_ paths: MeshPaths) throws(CommandError) -> [KnownHost] {
        try request(.hosts, paths) { if case .hosts(let hosts) = $0 { hosts } else { nil } }
    }

    /// Returns the guests (containers that have joined the domain), sorted by name. Also returns the hosts whose guests the node
    /// can't list.
    package static func guests(_ paths: MeshPaths, includingStranded: Bool = false) throws(CommandError) -> (
        guests: [KnownGuest], unlistedHosts: [String]
    ) {
        var all: [KnownGuest] = []
        while true {
            let (page, unlisted): ([KnownGuest], [String]) = try request(
                .guests(after: all.last?.issuerKeyID ?? []), paths
            ) {
                if case .guest(.page(let guests, let hosts)) = $0 { (guests, hosts) } else { nil }
            }
            guard !page.isEmpty else {
                return (
                    all.filter { includingStranded || !$0.isStranded }.sorted { $0.name < $1.name }, unlisted
                )
            }
            all += page
        }
    }

    /// Sends a message, and waits for the first response that `read` accepts.
    package static func request<Answer>(
        _ message: ClientMessage, _ paths: MeshPaths, _ read: (NodeMessage) -> Answer?
    ) throws(CommandError) -> Answer {
        guard let client = try NodeQueryConnection(paths) else {
            throw CommandError("no node is running on this host", fix: "see mesh node status")
        }
        client.send(message)
        while true {
            switch client.receive(within: 5) {
            case .message(let response): if let answer = read(response) { return answer }
            case .end, .silence, .malformed:
                throw CommandError(
                    "the node is not responding, or runs an older version",
                    fix: "run mesh node stop and try again")
            }
        }
    }
}

extension KnownHosts {
    /// Returns the hosts that this host's node has saved, by name. The result is empty if the file is missing or unreadable.
    package static func savedHostsOrEmpty(_ paths: MeshPaths) -> [String: KnownHost] {
        (try? readSavedHosts(paths)) ?? [:]
    }

    /// Returns the saved hosts by name. Throws if the file exists but is unreadable or damaged.
    package static func readSavedHosts(_ paths: MeshPaths) throws(CommandError) -> [String: KnownHost] {
        guard FileStatus(paths.knownHostsFile) != nil else { return [:] }
        let bytes: [UInt8] = try FileContent.read(paths.knownHostsFile, atMost: Limits.hostsFileBytesMaximum)
        guard let known = try? KnownHosts(canonical: bytes) else {
            throw CommandError(
                "the list of hosts in \(paths.knownHostsFile) is damaged",
                fix: "check the versions in mesh hosts, and then remove the file")
        }
        return known.hosts
    }
}
