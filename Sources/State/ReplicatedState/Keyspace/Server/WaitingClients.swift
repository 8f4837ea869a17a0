// The clients that wait while a script runs, and which of their requests may be refused without the server.

import Primitives

package struct WaitingClients {
    fileprivate let clients: [ClientID: StateClient]
    /// The client whose replies the keyspace has.
    fileprivate let current: ClientID

    package static let refusal = "BUSY a script is running and will finish within seconds: retry the request"

    /// Whether the client's next request is the next that gets a reply, and stands outside a transaction.
    package func isQuiet(_ id: ClientID) -> Bool {
        guard id != current, let client = clients[id] else { return false }
        return client.isHungry && client.parser.isBetweenRequests && client.postponed.isEmpty
            && !client.isListed
            && client.output.isEmpty && client.blocked == nil && !client.isStalled && !client.isClosing
            && !client.isInTransaction && client.replies == .all
    }

    /// The leading requests of a quiet client's input that can be refused, and their bytes.
    ///
    /// A transaction is refused whole or not at all: after a refused MULTI its later commands would run outside of it.
    package static func refusable(in input: UnsafeRawBufferPointer) -> (requests: Int, bytes: Int) {
        var parser = RequestParser()
        parser.append(input)
        var found: (requests: Int, bytes: Int) = (0, 0)
        var (count, isInTransaction): (Int, Bool) = (0, false)
        while count < Limits.busyRepliesMaximum, parser.next() == .request {
            let words: ContiguousArray<ByteString> = parser.arguments
            // `POST` and `Host:` have to end the connection, and CLIENT REPLY changes which replies are expected.
            if words[0].isWord("post") || words[0].isWord("host:") { break }
            if words[0].isWord("client"), words.count > 1, words[1].isWord("reply") { break }
            if words[0].isWord("multi") { isInTransaction = true }
            if words[0].isWord("exec") || words[0].isWord("discard") { isInTransaction = false }
            count += 1
            if !isInTransaction { found = (count, input.count - parser.pendingBytes) }
        }
        return found
    }
}

extension StateServer {
    var waitingClients: WaitingClients { WaitingClients(clients: clients, current: current.id) }
}

extension Limits {
    /// Once scripts have kept a state this long, other clients are answered BUSY.
    package static let scriptBusyDuration = MonotonicTime.Duration.milliseconds(1_500)
    /// The replies that a writable socket is sure to take at once.
    static let busyRepliesMaximum = 128
}
