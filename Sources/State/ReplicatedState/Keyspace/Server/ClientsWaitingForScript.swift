// The clients that wait while a script runs. Determines which of their requests can be answered BUSY without involving the server.

import Primitives

package struct ClientsWaitingForScript {
    fileprivate let clients: [ClientID: StateClient]
    /// The client that is running the script. This client's output is in the keyspace's reply buffer.
    fileprivate let current: ClientID

    package static let refusal = "BUSY a script is running and will finish within seconds: retry the request"

    /// Returns whether the client is idle: it has no outstanding requests or replies, and isn't in a transaction.
    package func isClientIdle(_ id: ClientID) -> Bool {
        guard id != current, let client = clients[id] else { return false }
        return client.isHungry && client.parser.isBetweenRequests && client.postponed.isEmpty
            && !client.isListed
            && client.output.isEmpty && client.blocked == nil && !client.isStalled && !client.isClosing
            && !client.isInTransaction && client.replies == .all
    }

    /// Returns the number and total size of the leading requests in an idle client's input that can be answered BUSY.
    ///
    /// A transaction is rejected entirely or not at all, because after a rejected MULTI its commands would run outside of it.
    package static func measureRequestsToRejectAsBusy(in input: UnsafeRawBufferPointer) -> (
        requests: Int, bytes: Int
    ) {
        var parser = RequestParser()
        parser.append(input)
        var found: (requests: Int, bytes: Int) = (0, 0)
        var (count, isInTransaction): (Int, Bool) = (0, false)
        while count < Limits.busyRepliesMaximum, parser.next() == .request {
            let words: ContiguousArray<ByteString> = parser.arguments
            // Stop here, because `POST` and `Host:` must close the connection, and CLIENT REPLY changes which replies are expected.
            if words[0].equalsKeyword("post") || words[0].equalsKeyword("host:") { break }
            if words[0].equalsKeyword("client"), words.count > 1, words[1].equalsKeyword("reply") { break }
            if words[0].equalsKeyword("multi") { isInTransaction = true }
            if words[0].equalsKeyword("exec") || words[0].equalsKeyword("discard") { isInTransaction = false }
            count += 1
            if !isInTransaction { found = (count, input.count - parser.pendingBytes) }
        }
        return found
    }
}

extension StateServer {
    var waitingClients: ClientsWaitingForScript {
        ClientsWaitingForScript(clients: clients, current: current.id)
    }
}

extension Limits {
    /// How long scripts may occupy the server before other clients are answered BUSY.
    package static let scriptBusyDuration = MonotonicTime.Duration.milliseconds(1_500)
    /// The maximum number of BUSY replies per write, small enough that a writable socket accepts them all.
    static let busyRepliesMaximum = 128
}
