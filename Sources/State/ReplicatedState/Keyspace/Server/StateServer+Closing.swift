// Closing client connections and releasing their state.

extension StateServer {
    /// Handles a closed connection: discards its pending output and removes all of its state.
    mutating func handleDisconnect(_ client: StateClient) {
        client.isClosing = true
        client.output = []
        removeClient(client)
    }

    /// Removes the client from the server, together with its blocked command, watches, tracking, monitor and subscriptions.
    mutating func removeClient(_ client: StateClient) {
        unblock(client)
        unwatchAllKeys(of: client)
        stopTracking(client)
        stopMonitor(client)
        client.transaction = nil
        for channel in client.channels { removeSubscriber(client, from: channel, isPattern: false) }
        for pattern in client.patterns { removeSubscriber(client, from: pattern, isPattern: true) }
        client.channels = []
        client.patterns = []
        clients[client.id] = nil
        unreadInput -= client.unreadInput
        client.unreadInput = 0
        if current === client {
            keyspace.reply.bytes = []
            current = nobody
        }
    }

    /// Closes a connection from the server's side once its pending output has been sent.
    mutating func closeAfterOutput(_ client: StateClient) {
        client.isClosing = true
        unblock(client)
        if client !== current { scheduleOutputFlush(for: client) }
    }
}
