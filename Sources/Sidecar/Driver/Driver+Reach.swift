// Connections that one side asks the other for, since it can't make them itself.

import Glibc
import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport

extension Driver {
    func reportEndpoints() {
        guard let peerListener else { return }
        feed(
            .listening(
                peerListener.endpoints, relays: Set(peerListener.relays), callable: peerListener.callable,
                zone: zone))
    }

    // MARK: As caller

    func askForCall(_ id: LinkID, _ target: DialTarget) {
        var generator = SystemRandomNumberGenerator()
        let bytes = (0..<16).map { _ in UInt8.random(in: .min ... .max, using: &generator) }
        let ephemeral = X25519KeyPair(secret: .random())
        guard let number = CallNumber(bytes),
            let route = core.callRoute(for: id, number, ephemeral: ephemeral, at: .current())
        else { return }
        awaitedCalls[number] = (id, target)
        topics.call(route)
    }

    /// A callee has connected back on request: this side begins the handshake.
    func called(_ socket: Int32, _ number: CallNumber) {
        guard let call = awaitedCalls.removeValue(forKey: number), let credential = credentials?.current
        else { return Socket.abort(socket) }
        links[call.link] = PeerLink.begin(
            id: call.link, target: call.target, credential: credential, over: socket, on: socketEvents,
            delegate: self)
    }

    // MARK: As callee

    /// Connects to a caller, or to the relay where it waits, and has it begin the handshake.
    func connect(to endpoints: [Endpoint], _ number: CallNumber, _ path: LinkPath) {
        guard let endpoint = endpoints.first, stage == .ready || stage == .starting,
            let credential = credentials?.current
        else { return }
        let flight = number.flight(of: credential.bundle.id, credential.discoveryKey)
        let timeout = TimeAmount.nanoseconds(Int64(Limits.callBackDuration.nanoseconds / 2))
        DialledSocket.connect(to: endpoint, atMost: timeout, socketEvents) { [self] outcome in
            switch outcome {
            case .success(let socket):
                // The first bytes of a connection always find room.
                _ = Glibc.send(socket, flight, flight.count, Int32(MSG_NOSIGNAL))
                accept(socket, path)
            case .failure(let error):
                logger.info("\(endpoint) can't be reached, where a call waits: \(error)")
                connect(to: Array(endpoints.dropFirst()), number, path)
            }
        }
    }
}
