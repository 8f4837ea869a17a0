// Calls between other hosts, of which neither can connect to the other, go through this one.
//
// Theory of operation
//
//   caller ──first flight──▶ this node's port ──"a call waits"──▶ callee's node ──▶ callee
//      ▲                          ▲                                                   │
//      └──── sealed bytes ────▶ Splicer ◀──── a connection with that number ──────────┘
//
//   A host whose port others can't reach tells this one how to recognize first flights for its sidecars. Such a call waits,
//   unread, until the callee connects with the number that it was told. From then on this process only moves bytes: the
//   handshake, and all that follows, is between the two.
//
//   Where this host doesn't reach the callee's either, its neighbours are told of the call. One that does comes for it, as the
//   callee would, and passes it on. No call goes through more than two.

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

/// On one event loop.
final class RelayServer {
    private struct Waiting {
        let socket: Int32
        let until: Scheduled<Void>
    }

    private var callees: [TopicTable.Neighbour: [RelayedCallee]] = [:]
    /// Callees on hosts that only neighbours may reach.
    private var further: [RelayedCallee] = []
    /// Calls that this host is on its way to fetch.
    private var fetching = 0
    private var waiting: [CallNumber: Waiting] = [:]
    private var splicer: Splicer?
    private var relaying = NodeConfiguration.Relaying.unlimited
    private let capacity: Int
    private let eventLoop: any EventLoop
    private let logger: Logger
    private let changed: () -> Void
    private let tell: (ReachMessage, TopicTable.Neighbour) -> Void

    /// - Parameters:
    ///   - capacity: calls that wait, or go on, at once.
    ///   - changed: called when the set of valid first flights changes.
    ///   - tell: says something to a neighbour.
    init(
        logger: Logger, capacity: Int = Limits.relayedCallsMaximum, on eventLoop: any EventLoop,
        changed: @escaping () -> Void, tell: @escaping (ReachMessage, TopicTable.Neighbour) -> Void
    ) {
        self.logger = logger
        self.capacity = capacity
        self.eventLoop = eventLoop
        self.changed = changed
        self.tell = tell
    }

    /// Connections that go through this host.
    var count: Int { splicer?.count ?? 0 }

    func use(_ relaying: NodeConfiguration.Relaying) {
        let was = self.relaying
        self.relaying = relaying
        if case .limited(let rate) = relaying { splicer?.limit(to: rate) } else { splicer?.limit(to: nil) }
        guard (was == .off) != (relaying == .off) else { return }
        // Open calls go on.
        for neighbour in callees.keys { tell(.relays(relaying != .off), neighbour) }
        changed()
    }

    /// A neighbour's sidecars may be called through this host.
    func take(_ new: [RelayedCallee], isAll: Bool, of neighbour: TopicTable.Neighbour) {
        var known = isAll ? [] : callees[neighbour] ?? []
        known.removeAll { new.contains($0) }
        callees[neighbour] = (known + new).suffix(Limits.relayedCalleesMaximum)
        tell(.relays(relaying != .off), neighbour)
        if !new.isEmpty { changed() }
    }

    func left(_ neighbour: TopicTable.Neighbour) {
        if callees.removeValue(forKey: neighbour)?.isEmpty == false { changed() }
    }

    /// These are all callees of hosts that only neighbours may reach.
    func hear(_ further: [RelayedCallee]) {
        guard further != self.further else { return }
        self.further = further
        changed()
    }

    func add(to keys: inout FirstFlightKeys, of domain: TrustDomainID) {
        guard relaying != .off else { return }
        for callee in callees.values.joined() + further {
            keys.add([callee.tagKey], for: .xk, of: domain, topic: callee.topic)
        }
    }

    // MARK: Calls

    /// A connection whose first flight is for somebody on another host; it is still unread.
    func pass(_ socket: Int32, _ flight: FirstFlight) {
        func callee(among callees: [RelayedCallee]) -> InstanceID? {
            callees.first {
                $0.topic == flight.preamble.topic && flight.isTagged(with: $0.tagKey)
            }?.instance
        }
        guard relaying != .off else { return Socket.abort(socket) }
        for (neighbour, callees) in callees {
            if let callee = callee(among: callees) { return hold(socket, for: callee, tell: [neighbour]) }
        }
        guard let callee = callee(among: further) else { return Socket.abort(socket) }
        hold(socket, for: callee, tell: Array(callees.keys))
    }

    /// Holds a call until its callee connects, or a host that passes it on.
    private func hold(_ socket: Int32, for callee: InstanceID, tell neighbours: [TopicTable.Neighbour]) {
        guard waiting.count + count < capacity, let number = CallNumber(HostCredential.random(16)) else {
            logger.notice("relay is full: \(capacity) connections")
            return Socket.abort(socket)
        }
        let timer = eventLoop.assumeIsolated().scheduleTask(
            in: .nanoseconds(Int64(Limits.callBackDuration.nanoseconds))
        ) { [weak self] in
            if let late = self?.waiting.removeValue(forKey: number) { Socket.abort(late.socket) }
        }
        waiting[number] = Waiting(socket: socket, until: timer)
        for neighbour in neighbours { tell(.waits(number, for: callee), neighbour) }
    }

    /// A call for a neighbour's callee waits at another neighbour, at `endpoint`.
    ///
    /// - Parameter flight: by which that one knows who comes.
    func fetch(_ callee: InstanceID, at endpoint: Endpoint, by flight: [UInt8]) {
        let neighbour = callees.first { $0.value.contains { $0.instance == callee } }?.key
        guard relaying != .off, fetching < Limits.fetchedCallsMaximum, let neighbour else { return }
        let loop = eventLoop
        let desk = NIOLoopBound(self, eventLoop: eventLoop)
        do throws(SystemError) {
            try startThread(named: "mesh-fetch") {
                let socket = RelayServer.connect(to: endpoint, saying: flight)
                loop.execute {
                    desk.value.fetching -= 1
                    if let socket { desk.value.hold(socket, for: callee, tell: [neighbour]) }
                }
            }
            fetching += 1
        } catch { logger.error("cannot accept a connection through another host's relay: \(error)") }
    }

    /// Blocks. Nil where nobody answers there.
    private static func connect(to endpoint: Endpoint, saying flight: [UInt8]) -> Int32? {
        guard let socket = Socket.connected(to: endpoint, isBlocking: false) else { return nil }
        // The first bytes of a connection always find room.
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

    /// The callee has come for a call.
    ///
    /// - Returns: false where none with this number waits.
    func join(_ socket: Int32, _ number: CallNumber) -> Bool {
        guard let call = waiting.removeValue(forKey: number) else { return false }
        call.until.cancel()
        do throws(SystemError) {
            if splicer == nil {
                splicer = try Splicer()
                use(relaying)
            }
            guard Socket.takeCalledFlight(from: socket) else { throw SystemError("recv", code: EPROTO) }
            splicer?.join(call.socket, socket)
        } catch {
            logger.error("cannot relay a connection: \(error)")
            Socket.abort(call.socket)
            Socket.abort(socket)
        }
        return true
    }
}

extension Limits {
    /// Calls between other hosts that a host relays at once. Each is a session, which carries many flows.
    static let relayedCallsMaximum = 1_024
    /// Calls that a host fetches at the same time, each by a thread.
    static let fetchedCallsMaximum = 32
    /// Keys of one neighbour's sidecars; the newest stay.
    static let relayedCalleesMaximum = 2_048
}
