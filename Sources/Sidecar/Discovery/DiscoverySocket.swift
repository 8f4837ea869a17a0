// A socket of the mDNS and SSDP relay, driven by the event loop.

import Glibc
import Identity
import Primitives
import SystemIO
import Transport
import Workloads

final class DiscoverySocket: SocketHandler {
    let descriptor: Int32
    var lastUse = MonotonicTime.current()
    private let events: SocketEventDispatcher
    /// Called with each received datagram and its sender. The sender is nil for a packet socket.
    private let received: ([UInt8], Endpoint?) -> Void
    private var isOpen = true

    private static let batch = 32

    /// Configures a socket and starts reading from it.
    ///
    /// - Parameters:
    ///   - descriptor: a non-blocking socket, which this object takes ownership of.
    ///   - prepare: configures the socket; returns false with errno set on failure.
    init(
        _ descriptor: Int32, events: SocketEventDispatcher, prepare: (Int32) -> Bool,
        received: @escaping ([UInt8], Endpoint?) -> Void
    ) throws(SystemError) {
        self.descriptor = descriptor
        self.events = events
        self.received = received
        guard descriptor >= 0 else { throw SystemError("socket for discovery") }
        guard prepare(descriptor),
            events.watchLevelTriggered(SocketEventDispatcher.input, of: descriptor, for: self)
        else {
            let failure = SystemError("socket for discovery")
            close()
            throw failure
        }
    }

    /// Returns a new unbound UDP socket in the host's network namespace, or -1.
    static func makeUDPSocketInHostNamespace() -> Int32 {
        Socket.make(AF_INET, .datagrams, isBlocking: false) ?? -1
    }

    func handleEvents(_ events: UInt32) {
        var data = [UInt8](repeating: 0, count: DiscoveryDatagram.bytesMaximum + 1)
        for _ in 0..<DiscoverySocket.batch where isOpen {
            guard let (count, sender) = Socket.receiveDatagram(from: descriptor, into: &data) else { return }
            if count < data.count { received(Array(data[..<count]), sender) }
        }
    }

    func close() {
        isOpen = false
        events.unwatch(descriptor)
        Glibc.close(descriptor)
    }
}
