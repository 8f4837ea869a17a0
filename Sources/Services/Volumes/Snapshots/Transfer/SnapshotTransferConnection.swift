import HostClient

/// The part of a `AuthenticatedHostConnection` that the transfer of a snapshot uses.
protocol SnapshotTransferConnection {
    var otherHost: String { get }

    func send(_ message: [UInt8]) throws
    func receive(atMost limit: Int) throws -> [UInt8]
    /// Waits for the other side's response, and throws if that response is an error.
    func receiveResponse(within seconds: Int) throws -> HostMessage
}

extension SnapshotTransferConnection {
    func awaitResponse() throws -> HostMessage {
        try receiveResponse(within: AuthenticatedHostConnection.workSeconds)
    }
}

extension AuthenticatedHostConnection: SnapshotTransferConnection {
    var otherHost: String { peer.host }
}
