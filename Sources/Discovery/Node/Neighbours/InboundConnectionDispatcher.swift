// Passes connections that arrive at the node's port to the sidecars that they are meant for, so that a host needs only one port.
//
// Theory of operation
//
//   sidecar ──connects──▶ calls.sock          peer ──first flight──▶ the node's port
//      ▲                                                │ match topic and tag
//      └──────────────── the socket itself (SCM_RIGHTS) ┘
//
//   The node doesn't read the session's traffic. Apart from callbacks that it has requested, a sidecar receives only connections
//   for the static keys that it has announced, because the kernel identifies the process that registered them. A replaced key
//   keeps receiving connections at least until its certificate expires.
//
//   `mesh pool invite` gets the connections for its token in the same way. The token thus ends with that command.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Transport

/// Hands inbound connections to this host's sidecars. Must be used on one event loop.
final class InboundConnectionDispatcher: ServerConnectionDelegate {
    private struct RegisteredSidecarKey: Sendable {
        let topic: TopicID
        let tagKey: [UInt8]
        let instance: InstanceID
        let until: MonotonicTime
    }

    private struct LocalSidecar {
        var keys: [RegisteredSidecarKey] = []
        var connection: AcceptedConnection?
    }

    /// The sidecars on this host, keyed by process ID.
    private var callees: [Int32: LocalSidecar] = [:]
    /// The processes that have asked a peer to connect back to this host, keyed by the request's ID.
    private var awaiting: [CallbackID: (process: Int32, until: MonotonicTime)] = [:]
    /// The secrets of the waiting `mesh pool invite` commands, keyed by process ID.
    private var invitations: [Int32: InvitationSecret] = [:]
    private let eventLoop: any EventLoop
    private let changed: () -> Void
    private var socket: UnixSocketServer?

    /// Creates a dispatcher.
    ///
    /// - Parameter changed: called when the set of keys for valid first handshake messages changes.
    init(on eventLoop: any EventLoop, changed: @escaping () -> Void) {
        self.eventLoop = eventLoop
        self.changed = changed
    }

    /// Opens the Unix socket to which sidecars connect, unless it is already open.
    func listenForSidecars(_ directory: RuntimeDirectory) throws(FileError) {
        guard socket == nil else { return }
        let listener = try directory.listen(at: directory.paths.callsSocket)
        let socket = UnixSocketServer(
            eventLoop: eventLoop, connectionCountMaximum: Limits.nodeClientsMaximum, delegate: self)
        self.socket = socket
        _ = socket.startAccepting(on: listener)
    }

    /// Registers that a process has announced the static key `key` on a topic.
    ///
    /// - Returns: the data that a relay needs to recognize connections to the process, or nil if the key was already registered
    ///   or the PID is unknown.
    @discardableResult
    func registerStaticKey(
        process: Int32, topic: TopicID, key: X25519PublicKey, instance: InstanceID
    ) -> RelayedCalleeIdentifiers? {
        let now = MonotonicTime.current()
        let tagKey = InitialHandshakePacket.authenticationTagKey(staticKey: key)
        guard process > 0,
            callees[process]?.keys.contains(where: { $0.topic == topic && $0.tagKey == tagKey }) != true
        else { return nil }
        callees[process, default: LocalSidecar()].keys.removeAll { $0.until <= now }
        callees[process]?.keys.append(
            RegisteredSidecarKey(
                topic: topic, tagKey: tagKey, instance: instance, until: now + Limits.leafLifetime))
        if callees[process]?.connection != nil { changed() }
        return RelayedCalleeIdentifiers(topic: topic, tagKey: tagKey, instance: instance)
    }

    /// The data that a relay needs to recognize connections to each sidecar on this host.
    var relayedCallees: [RelayedCalleeIdentifiers] {
        callees.values.flatMap(\.keys).map {
            RelayedCalleeIdentifiers(topic: $0.topic, tagKey: $0.tagKey, instance: $0.instance)
        }
    }

    /// Records that a process is waiting for a peer to connect back with the ID `number`.
    func expectReverseConnection(forProcess process: Int32, callbackID number: CallbackID) {
        let now = MonotonicTime.current()
        awaiting = awaiting.filter { now < $0.value.until }
        awaiting[number] = (process, now + Limits.callBackDuration)
    }

    func passConnections(presenting secret: InvitationSecret, toProcess process: Int32) {
        invitations[process] = secret
        changed()
    }

    /// Passes a connection to the command whose token it presents. Returns false if no waiting command has that token.
    func passToInvitingCommand(_ socket: Int32, _ flight: InitialHandshakePacket) -> Bool {
        guard
            let process = invitations.first(where: { $0.value.opaqueDomainID == flight.preamble.domain })?.key
        else { return false }
        if callees[process]?.connection?.sendDescriptor(socket) == true {
            close(socket)
        } else {
            Socket.abort(socket)
        }
        return true
    }

    func removeProcess(_ process: Int32) {
        guard let callee = callees.removeValue(forKey: process), callee.connection != nil else { return }
        changed()
    }

    func addHandshakeTagKeys(to keys: inout HandshakeTagKeySet, of domain: TrustDomainID) {
        for callee in callees.values where callee.connection != nil {
            for key in callee.keys { keys.addTagKeys([key.tagKey], for: .xk, of: domain, topic: key.topic) }
        }
        for secret in invitations.values {
            keys.addTagKeys([secret.tagKey], for: .invitation, of: secret.opaqueDomainID)
        }
    }

    /// Passes a connection to the sidecar that it is for, with its first handshake message still unread.
    ///
    /// - Returns: false if no sidecar on this host matches.
    func passToMatchingSidecar(_ socket: Int32, _ flight: InitialHandshakePacket) -> Bool {
        let callee = callees.values.first { callee in
            callee.connection != nil
                && callee.keys.contains {
                    $0.topic == flight.preamble.topic && flight.hasValidTag(for: $0.tagKey)
                }
        }
        guard let connection = callee?.connection else { return false }
        if connection.sendDescriptor(socket) { close(socket) } else { Socket.abort(socket) }
        return true
    }

    /// Passes a connection that a peer has opened on request to the sidecar that asked for it. Aborts the connection if that fails.
    func passToWaitingSidecar(_ socket: Int32, _ number: CallbackID) {
        let connection = awaiting.removeValue(forKey: number).flatMap { callees[$0.process]?.connection }
        guard let connection, connection.sendDescriptor(socket) else { return Socket.abort(socket) }
        close(socket)
    }

    // MARK: Sidecars

    func clientDidConnect(_ connection: AcceptedConnection) {
        guard connection.peer.processID > 0 else { return connection.close() }
        callees[connection.peer.processID, default: LocalSidecar()].connection = connection
        changed()
    }

    func didReceiveFrame(_ frame: [UInt8], from connection: AcceptedConnection) { connection.close() }

    func clientDidDisconnect(_ connection: AcceptedConnection, reason: String) {
        let process = connection.peer.processID
        guard callees[process]?.connection === connection else { return }
        callees[process]?.connection = nil
        invitations[process] = nil
        if callees[process]?.keys.isEmpty == true { callees[process] = nil }
        changed()
    }
}

extension AcceptedConnection {
    /// Sends a descriptor to the connected sidecar. Returns false if the sidecar has disconnected or isn't reading.
    fileprivate func sendDescriptor(_ descriptor: Int32) -> Bool {
        withSocket { Socket.sendDescriptor(descriptor, over: $0) } ?? false
    }
}
