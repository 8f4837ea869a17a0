import Identity
import SidecarProtocol
import Transport

/// Owns the sockets of HTTP connections under inspection: the socket to the program and, if the client's side is a socket, one
/// end of a loopback pair.
final class InspectedHTTPSockets: FlowHandlerOwner {
    private struct OwnedSocket {
        let socket: FlowSocket
        let link: HTTPProcessStreamMultiplexer
        let stream: StreamID
        let isProgram: Bool
    }

    private let events: SocketEventDispatcher
    private var connections: [HTTPConnectionID: [OwnedSocket]] = [:]
    private var owners: [FlowHandle: HTTPConnectionID] = [:]
    private var lastHandle: UInt64 = 0

    init(events: SocketEventDispatcher) { self.events = events }

    /// The number of bytes from the program that haven't reached the HTTP process yet.
    var undeliveredByteCount: Int {
        connections.values.joined().reduce(0) { $0 + ($1.isProgram ? $1.socket.undeliveredByteCount : 0) }
    }

    func adoptSocket(
        _ descriptor: Int32, of id: HTTPConnectionID, isProgramSide isProgram: Bool,
        attachingTo link: HTTPProcessStreamMultiplexer,
        stream: StreamID
    ) {
        lastHandle += 1
        let socket = FlowSocket(
            descriptor, handle: FlowHandle(number: lastHandle), owner: self, events: events, isOutbound: false
        )
        connections[id, default: []].append(
            OwnedSocket(socket: socket, link: link, stream: stream, isProgram: isProgram))
        owners[socket.handle] = id
        link.attach(socket, to: stream)
        socket.attachToStream(link, stream)
        socket.startWatching()
    }

    /// Resets a connection that has lost its authorization, without relying on the HTTP process.
    func abort(_ id: HTTPConnectionID) {
        for entry in connections.removeValue(forKey: id) ?? [] {
            owners[entry.socket.handle] = nil
            entry.socket.cut(reason: .policy)
            entry.link.resetStream(entry.stream, .policy)
        }
    }

    func flowEnded(_ flow: any WorkloadFlowHandler, _ reason: CloseReason) {
        guard let id = owners.removeValue(forKey: flow.handle) else { return }
        connections[id]?.removeAll { $0.socket === flow }
        if connections[id]?.isEmpty == true { connections[id] = nil }
    }
}
