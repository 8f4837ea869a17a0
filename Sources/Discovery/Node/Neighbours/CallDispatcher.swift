// A host needs only one port: connections to sidecars come to the node's port, too, and are handed over.
//
// Theory of operation
//
//   sidecar ──connects──▶ calls.sock          peer ──first flight──▶ the node's port
//      ▲                                                │ whose topic, whose tag?
//      └──────────────── the socket itself (SCM_RIGHTS) ┘
//
//   The node reads nothing of what the two say. A sidecar gets calls for the static keys that it has announced, and
//   for no other's: its process is the one that registered them, as the kernel says. A replaced key answers until
//   its certificate has ended.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Transport

/// On one event loop.
final class CallDispatcher: ServerConnectionDelegate {
    private struct Key: Sendable {
        let topic: TopicID
        let tagKey: [UInt8]
        let instance: InstanceID
        let until: MonotonicTime
    }

    private struct Callee {
        var keys: [Key] = []
        var connection: ServerConnection?
    }

    /// By the process's number.
    private var callees: [Int32: Callee] = [:]
    /// Processes that have asked a callee to connect to them.
    private var awaiting: [CallNumber: (process: Int32, until: MonotonicTime)] = [:]
    private let eventLoop: any EventLoop
    private let changed: () -> Void
    private var socket: ServerSocket?

    /// - Parameter changed: called when the set of valid first flights changes.
    init(on eventLoop: any EventLoop, changed: @escaping () -> Void) {
        self.eventLoop = eventLoop
        self.changed = changed
    }

    /// Lets sidecars come, once.
    func open(_ directory: RuntimeDirectory) throws(FileError) {
        guard socket == nil else { return }
        let listener = try directory.listen(at: directory.paths.callsSocket)
        let socket = ServerSocket(
            eventLoop: eventLoop, connectionCountMaximum: Limits.nodeClientsMaximum, delegate: self)
        self.socket = socket
        _ = socket.serve(listener)
    }

    /// A process has announced that it answers on a topic, by this key.
    ///
    /// - Returns: what a relay has to know of it; nil where that is known.
    @discardableResult
    func answers(
        _ process: Int32, _ topic: TopicID, _ key: X25519PublicKey, of instance: InstanceID
    ) -> RelayedCallee? {
        let now = MonotonicTime.current()
        let tagKey = FirstFlight.tagKey(staticKey: key)
        guard process > 0,
            callees[process]?.keys.contains(where: { $0.topic == topic && $0.tagKey == tagKey }) != true
        else { return nil }
        callees[process, default: Callee()].keys.removeAll { $0.until <= now }
        callees[process]?.keys.append(
            Key(topic: topic, tagKey: tagKey, instance: instance, until: now + Limits.leafLifetime))
        if callees[process]?.connection != nil { changed() }
        return RelayedCallee(topic: topic, tagKey: tagKey, instance: instance)
    }

    /// All callees on this host, for a relay.
    var relayed: [RelayedCallee] {
        callees.values.flatMap(\.keys).map {
            RelayedCallee(topic: $0.topic, tagKey: $0.tagKey, instance: $0.instance)
        }
    }

    /// A process waits for a connection with this number.
    func awaits(_ process: Int32, _ number: CallNumber) {
        let now = MonotonicTime.current()
        awaiting = awaiting.filter { now < $0.value.until }
        awaiting[number] = (process, now + Limits.callBackDuration)
    }

    func ended(_ process: Int32) {
        guard let callee = callees.removeValue(forKey: process), callee.connection != nil else { return }
        changed()
    }

    func add(to keys: inout FirstFlightKeys, of domain: TrustDomainID) {
        for callee in callees.values where callee.connection != nil {
            for key in callee.keys { keys.add([key.tagKey], for: .xk, of: domain, topic: key.topic) }
        }
    }

    /// Hands a connection over. Its first flight is still unread.
    ///
    /// - Returns: false where it is for nobody here.
    func pass(_ socket: Int32, _ flight: FirstFlight) -> Bool {
        let callee = callees.values.first { callee in
            callee.connection != nil
                && callee.keys.contains {
                    $0.topic == flight.preamble.topic && flight.isTagged(with: $0.tagKey)
                }
        }
        guard let connection = callee?.connection else { return false }
        if connection.pass(socket) { close(socket) } else { Socket.abort(socket) }
        return true
    }

    /// Hands over a connection that was asked for.
    func pass(_ socket: Int32, _ number: CallNumber) {
        let connection = awaiting.removeValue(forKey: number).flatMap { callees[$0.process]?.connection }
        guard let connection, connection.pass(socket) else { return Socket.abort(socket) }
        close(socket)
    }

    // MARK: Sidecars

    func connected(_ connection: ServerConnection) {
        guard connection.peer.processID > 0 else { return connection.close() }
        callees[connection.peer.processID, default: Callee()].connection = connection
        changed()
    }

    func received(_ frame: [UInt8], from connection: ServerConnection) { connection.close() }

    func disconnected(_ connection: ServerConnection, reason: String) {
        let process = connection.peer.processID
        guard callees[process]?.connection === connection else { return }
        callees[process]?.connection = nil
        if callees[process]?.keys.isEmpty == true { callees[process] = nil }
        changed()
    }
}

extension ServerConnection {
    /// - Returns: false where the peer has gone, or doesn't take what it has.
    fileprivate func pass(_ descriptor: Int32) -> Bool {
        withSocket { Socket.give(descriptor, over: $0) } ?? false
    }
}
