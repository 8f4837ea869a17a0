// Carries out the `PoolEffect`s of the topic table: the connections with the nodes of linked pools, and the links' files.
//
// These connections are kept apart from the neighbours', and only their messages about pools reach the table.

import Identity
import Logging
import NIOCore
import NIOPosix
import NodeLogic
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

final class PoolConnections: NeighbourLinkDelegate {
    private struct Connection {
        let link: PoolLinkID
        /// The attempts of one dial, of which a DNS name may have several; or the accepted connection.
        var handlers: [NeighbourLink] = []
    }

    /// The limit of unsent bytes, which has room for a pool's policies and the announcements of all subscribed services.
    private static let waterMark: ChannelOptions.Types.WriteBufferWaterMark = .init(
        low: 2 << 20, high: 4 << 20)

    private unowned let server: TopicServer
    private var connections: [PoolConnectionID: Connection] = [:]
    private var acceptedCount: UInt64 = 0
    private var handshakes: PendingHandshakeLimiter<PoolConnectionID> = PendingHandshakeLimiter()
    private var pendingSaves: [PoolLinkID: Scheduled<Void>] = [:]
    private var hasFailedToSave: Bool = false

    init(_ server: TopicServer) { self.server = server }

    func perform(_ effect: PoolEffect) {
        switch effect {
        case .dial(let id, let link, let address): dial(id, link, address)
        case .send(let id, let message):
            for handler in connections[id]?.handlers ?? [] where handler.wasEstablished {
                handler.send(.pool(message))
            }
        case .close(let id, let reason):
            handshakes.remove(id)
            for handler in connections.removeValue(forKey: id)?.handlers ?? [] {
                close(handler, because: reason)
            }
        case .load(let link): load(link)
        case .save(let link, let isUrgent):
            if isUrgent { save(link) } else { scheduleSave(link, in: .milliseconds(100)) }
        case .remove(let link):
            pendingSaves.removeValue(forKey: link)?.cancel()
            do throws(FileError) { try FileBytes.remove(server.directory.paths.poolFile(link)) } catch {
                server.logger.error("\(error)")
            }
        case .keysChanged: server.neighbours?.updateListenerHandshakeKeys()
        }
    }

    /// Passes an input to the table after the effects that are being performed.
    private func report(_ input: PoolInput) {
        server.eventLoop.assumeIsolated().execute { [unowned server] in
            server.handleTopicTableInput(.pool(input))
        }
    }

    // MARK: Connections

    func addHandshakeTagKeys(to keys: inout HandshakeTagKeySet, of domain: TrustDomainID) {
        for record in server.table.poolRecords {
            keys.addTagKeys([record.anchor.tagKey], for: .xx, of: domain, topic: record.link.id.topic)
        }
    }

    /// Takes a connection whose first handshake message names a link. Returns false if the message names none.
    func accept(_ socket: Int32, _ flight: InitialHandshakePacket, as own: Credential) -> Bool {
        guard let record = PoolLinkID(flight.preamble.topic.bytes).flatMap(server.table.record(of:)) else {
            return false
        }
        let id = PoolConnectionID(number: PoolConnectionID.firstAccepted + acceptedCount)
        acceptedCount += 1
        if let old = handshakes.addHandshakingConnection(id) {
            perform(.close(old, because: "too many pending handshakes"))
        }
        connections[id] = Connection(link: record.link.id)
        let handshake = NodeSession.PoolHandshake(record)
        bootstrap(id, seed: nil, link: record.link) {
            NodeSession(
                accepting: own, pool: handshake, makeEphemeral: HostCredentialRenewer.makeEphemeralKey,
                at: .current())
        }
        .withConnectedSocket(socket).assumeIsolated().whenFailure { _ in self.forget(id) }
        return true
    }

    private func dial(_ id: PoolConnectionID, _ link: PoolLinkID, _ address: JoinToken.Address) {
        guard let own = server.neighbours?.credential.current, let record = server.table.record(of: link),
            let (host, port) = NeighbourConnections.splitHostAndPort("\(address)")
        else { return report(.closed(id)) }
        connections[id] = Connection(link: link)
        let handshake = NodeSession.PoolHandshake(record)
        bootstrap(id, seed: "\(address)", link: record.link) {
            try NodeSession(
                dialling: own, pool: handshake, makeEphemeral: HostCredentialRenewer.makeEphemeralKey,
                at: .current())
        }
        .connectTimeout(.seconds(5)).connect(host: host, port: port).assumeIsolated()
        .whenFailure { error in
            self.server.logger.debug("cannot reach the pool \(record.link.pool) at \(address): \(error)")
            self.forget(id)
        }
    }

    private func bootstrap(
        _ id: PoolConnectionID, seed: String?, link: PoolLink,
        session: @escaping @Sendable () throws -> NodeSession
    ) -> ClientBootstrap {
        let bound = NIOLoopBound(self, eventLoop: server.eventLoop)
        return ClientBootstrap(group: server.eventLoop).channelOption(
            .writeBufferWaterMark, value: Self.waterMark
        )
        .channelInitializer { channel in
            channel.eventLoop.makeCompletedFuture {
                let handler = NeighbourLink(
                    .init(number: id.number), seed: seed, session: try session(), delegate: bound.value)
                // The table may have abandoned the dial while its name was being resolved.
                if bound.value.connections[id]?.handlers.append(handler) == nil {
                    handler.close("no longer needed")
                }
                let filter = PoolAddressFilter { link.mayDial($0, ownAddresses: []) }
                try channel.pipeline.syncOperations.addHandlers(filter, handler)
            }
        }
    }

    private func close(_ handler: NeighbourLink, because reason: String) {
        guard handler.wasEstablished else { return handler.close(reason) }
        server.logger.info("disconnecting from \(handler.name) of another pool: \(reason)")
        // Closing with unread input would send a reset, which could overtake the last messages.
        server.eventLoop.assumeIsolated().scheduleTask(in: .milliseconds(500)) { handler.close(reason) }
    }

    private func forget(_ id: PoolConnectionID) {
        handshakes.remove(id)
        if connections.removeValue(forKey: id) != nil { report(.closed(id)) }
    }

    func linkDidCompleteHandshake(_ handler: NeighbourLink) {
        let id = PoolConnectionID(number: handler.neighbour.number)
        handshakes.remove(id)
        guard let link = connections[id]?.link, let leaf = handler.session.peer,
            let issuer = handler.session.peerIssuer
        else {
            return handler.close("no longer needed")
        }
        let chain = CertificateChain(leaf: leaf, issuer: issuer)
        server.handleTopicTableInput(
            .pool(
                .established(
                    id, link, chain: chain, endpoint: handler.endpoint, clock: handler.session.peerClock?.time
                )))
    }

    func received(_ message: NodeMessage, from handler: NeighbourLink) {
        guard case .pool(let message) = message else { return }
        server.handleTopicTableInput(
            .pool(.message(PoolConnectionID(number: handler.neighbour.number), message)))
    }

    /// The table takes the clock from the handshake instead, once it has verified the certificate.
    func receivedPeerClockTime(_ time: WallTime, from host: Certificate) {}

    func linkClosed(_ handler: NeighbourLink, reason: String) {
        let id = PoolConnectionID(number: handler.neighbour.number)
        guard connections[id] != nil else { return }
        server.logger.log(
            level: handler.wasEstablished ? .info : .debug,
            "\(handler.name) of another pool is disconnected: \(reason)")
        forget(id)
    }

    // MARK: Files

    private func load(_ link: PoolLinkID) {
        do throws(FileError) {
            let path: String = server.directory.paths.poolFile(link)
            if let bytes = try FileBytes.readPrivate(path, limit: Limits.poolFileBytesMaximum) {
                report(.saved(link, bytes))
            }
        } catch { server.logger.error("\(error)") }
    }

    private func scheduleSave(_ link: PoolLinkID, in delay: TimeAmount) {
        guard pendingSaves[link] == nil else { return }
        pendingSaves[link] = server.eventLoop.assumeIsolated().scheduleTask(in: delay) { self.save(link) }
    }

    /// Writes a link's file. Every write is synced, because the file also holds the only copy of the anchor in a pool of one host.
    private func save(_ link: PoolLinkID) {
        pendingSaves.removeValue(forKey: link)?.cancel()
        guard let record = server.table.record(of: link) else { return }
        do throws(FileError) {
            try Directory.makePrivate(server.directory.paths.poolsDirectory)
            try FileBytes.replace(server.directory.paths.poolFile(link), with: record.encoded())
            hasFailedToSave = false
        } catch {
            if !hasFailedToSave {
                server.logger.error(
                    "cannot save the record of the pool \(record.link.pool): \(error); retrying every 2 s")
            }
            hasFailedToSave = true
            scheduleSave(link, in: .seconds(2))
        }
    }
}
