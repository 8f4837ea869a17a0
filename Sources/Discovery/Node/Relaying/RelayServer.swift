// Relays connections between two other hosts, neither of which can connect to the other.
//
// Theory of operation
//
//   caller ──first flight──▶ this node's port ──"a call waits"──▶ callee's node ──▶ callee
//      ▲                          ▲                                                   │
//      └─── encrypted bytes ──▶ Splicer ◀──── a connection with that number ──────────┘
//
//   Each neighbour (a connected host) tells this host how to recognize the first handshake messages for its sidecars. A matching
//   connection waits, unread, until the callee connects with the number that it was sent. From then on this process only forwards
//   bytes: the handshake and the session are end to end.
//
//   If this host can't reach the callee's host either, it notifies its neighbours. One that can reach it fetches the
//   connection as the callee would, and relays it further. A connection passes through at most two relays.

import Glibc
import Identity
import Logging
import NIOCore
import NodeLogic
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// Relays connections between other hosts. Must be used on one event loop.
final class RelayServer {
    private struct ConnectionAwaitingCallee {
        let socket: Int32
        let until: Scheduled<Void>
    }

    private var callees: [TopicTable.NeighbourConnectionID: [RelayedCalleeIdentifiers]] = [:]
    /// The instances that can be called on hosts that this node reaches only through a directly connected host.
    private var further: [RelayedCalleeIdentifiers] = []
    /// The number of connections that this host is currently fetching from other relays.
    private var fetching = 0
    private var waiting: [CallbackID: ConnectionAwaitingCallee] = [:]
    private var splicer: SocketSplicer?
    private var relaying = NodeConfiguration.RelayMode.unlimited
    private let capacity: Int
    private let eventLoop: any EventLoop
    private let logger: Logger
    private let changed: () -> Void
    private let tell: (ReachabilityMessage, TopicTable.NeighbourConnectionID) -> Void

    /// Creates a relay server.
    ///
    /// - Parameters:
    ///   - capacity: the maximum number of waiting and active connections.
    ///   - changed: called when the set of keys for valid first handshake messages changes.
    ///   - tell: sends a message to a neighbour.
    init(
        logger: Logger, capacity: Int = Limits.relayedCallsMaximum, on eventLoop: any EventLoop,
        changed: @escaping () -> Void,
        tell: @escaping (ReachabilityMessage, TopicTable.NeighbourConnectionID) -> Void
    ) {
        self.logger = logger
        self.capacity = capacity
        self.eventLoop = eventLoop
        self.changed = changed
        self.tell = tell
    }

    /// The number of connections being relayed through this host.
    var count: Int { splicer?.count ?? 0 }

    func setRelayingMode(_ relaying: NodeConfiguration.RelayMode) {
        let was = self.relaying
        self.relaying = relaying
        if case .limited(let rate) = relaying {
            splicer?.setRateLimit(rate)
        } else {
            splicer?.setRateLimit(nil)
        }
        guard (was == .off) != (relaying == .off) else { return }
        // Notify the neighbours that relaying was turned on or off. Connections that are already relayed continue.
        for neighbour in callees.keys { tell(.relays(relaying != .off), neighbour) }
        changed()
    }

    /// Registers a neighbour's sidecars as reachable through this relay. If `isAll` is true, `new` replaces that neighbour's
    /// earlier list.
    func registerNeighbourSidecars(
        _ new: [RelayedCalleeIdentifiers], replacingAll isAll: Bool,
        of neighbour: TopicTable.NeighbourConnectionID
    ) {
        var known = isAll ? [] : callees[neighbour] ?? []
        known.removeAll { new.contains($0) }
        callees[neighbour] = (known + new).suffix(Limits.relayedCalleesMaximum)
        tell(.relays(relaying != .off), neighbour)
        if !new.isEmpty { changed() }
    }

    func removeNeighbour(_ neighbour: TopicTable.NeighbourConnectionID) {
        if callees.removeValue(forKey: neighbour)?.isEmpty == false { changed() }
    }

    /// Replaces the list of instances that can be called on hosts that this node reaches only through a directly connected host.
    func setCalleesReachedViaNeighbours(_ further: [RelayedCalleeIdentifiers]) {
        guard further != self.further else { return }
        self.further = further
        changed()
    }

    func addHandshakeTagKeys(to keys: inout HandshakeTagKeySet, of domain: TrustDomainID) {
        guard relaying != .off else { return }
        for callee in callees.values.joined() + further {
            keys.addTagKeys([callee.tagKey], for: .xk, of: domain, topic: callee.topic)
        }
    }

    // MARK: Relaying connections

    /// Relays a connection whose first handshake message, still unread, is for a sidecar on another host. Aborts the connection
    /// if relaying is off, the relay is full, or no callee matches.
    func relay(_ socket: Int32, _ flight: InitialHandshakePacket) {
        func callee(among callees: [RelayedCalleeIdentifiers]) -> InstanceID? {
            callees.first {
                $0.topic == flight.preamble.topic && flight.hasValidTag(for: $0.tagKey)
            }?.instance
        }
        guard relaying != .off else { return Socket.abort(socket) }
        for (neighbour, callees) in callees {
            if let callee = callee(among: callees) {
                return holdConnectionUntilFetched(socket, for: callee, notifying: [neighbour])
            }
        }
        guard let callee = callee(among: further) else { return Socket.abort(socket) }
        holdConnectionUntilFetched(socket, for: callee, notifying: Array(callees.keys))
    }

    /// Holds a connection until its callee, or a second relay, connects to fetch it.
    private func holdConnectionUntilFetched(
        _ socket: Int32, for callee: InstanceID, notifying neighbours: [TopicTable.NeighbourConnectionID]
    ) {
        guard waiting.count + count < capacity, let number = CallbackID(HostCredentialRenewer.randomBytes(16))
        else {
            logger.notice("relay is full: \(capacity) connections")
            return Socket.abort(socket)
        }
        let timer = eventLoop.assumeIsolated().scheduleTask(
            in: .nanoseconds(Int64(Limits.callBackDuration.nanoseconds))
        ) { [weak self] in
            if let late = self?.waiting.removeValue(forKey: number) { Socket.abort(late.socket) }
        }
        waiting[number] = ConnectionAwaitingCallee(socket: socket, until: timer)
        for neighbour in neighbours { tell(.waits(number, for: callee), neighbour) }
    }

    /// Acts as a second relay: fetches a connection that is waiting at the relay `endpoint`, and relays it to `callee` on a
    /// neighbouring host.
    ///
    /// - Parameter flight: the first message to send to the other relay. The message identifies the waiting connection.
    func fetchWaitingConnection(
        for callee: InstanceID, fromRelay endpoint: Endpoint, firstMessage flight: [UInt8]
    ) {
        let neighbour = callees.first { $0.value.contains { $0.instance == callee } }?.key
        guard relaying != .off, fetching < Limits.fetchedCallsMaximum, let neighbour else { return }
        let loop = eventLoop
        let desk = NIOLoopBound(self, eventLoop: eventLoop)
        do throws(SystemError) {
            try startThread(named: "mesh-fetch") {
                let socket = RelayServer.connectBlocking(to: endpoint, sending: flight)
                loop.execute {
                    desk.value.fetching -= 1
                    if let socket {
                        desk.value.holdConnectionUntilFetched(socket, for: callee, notifying: [neighbour])
                    }
                }
            }
            fetching += 1
        } catch { logger.error("cannot accept a connection through another host's relay: \(error)") }
    }

    /// Connects to `endpoint` and sends `flight`, blocking the calling thread. Returns nil on failure or timeout.
    private static func connectBlocking(to endpoint: Endpoint, sending flight: [UInt8]) -> Int32? {
        guard let socket = Socket.makeConnected(to: endpoint, isBlocking: false) else { return nil }
        // The send doesn't need a retry, because a new connection's buffer always has room.
        guard
            Poll.wait(for: .output(socket), milliseconds: Int(Limits.callBackDuration.milliseconds / 2))
                == .ready,
            Socket.send(flight, to: socket)
        else {
            close(socket)
            return nil
        }
        return socket
    }

    /// Starts forwarding between the called side's `socket` and the caller's connection that is waiting under `number`.
    ///
    /// - Returns: false if no such connection is waiting.
    func spliceWaitingConnection(toCalleeSocket socket: Int32, callbackID number: CallbackID) -> Bool {
        guard let call = waiting.removeValue(forKey: number) else { return false }
        call.until.cancel()
        do throws(SystemError) {
            if splicer == nil {
                splicer = try SocketSplicer()
                setRelayingMode(relaying)
            }
            guard Socket.discardReverseConnectionPreamble(from: socket) else {
                throw SystemError("recv", code: EPROTO)
            }
            splicer?.startForwarding(between: call.socket, and: socket)
        } catch {
            logger.error("cannot relay a connection: \(error)")
            Socket.abort(call.socket)
            Socket.abort(socket)
        }
        return true
    }
}

extension Limits {
    /// The maximum number of connections that a host relays concurrently. Each connection joins two sidecars, and carries many
    /// connections of their programs.
    static let relayedCallsMaximum = 1_024
    /// The maximum number of relayed connections that this host is concurrently picking up from other relay hosts. Each pickup
    /// uses a thread.
    static let fetchedCallsMaximum = 32
    /// The maximum number of sidecar keys stored per neighbour. The oldest are dropped first.
    static let relayedCalleesMaximum = 2_048
}
