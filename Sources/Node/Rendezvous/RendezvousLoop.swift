// The loop of `mesh-node rendezvous`: it carries datagrams between its sockets and the core, and orders and reports between
// the core and the node.

import Glibc
import Primitives
import Rendezvous
import SidecarProtocol
import SystemIO
import Transport

struct RendezvousLoop {
    private let sockets: [(descriptor: Int32, isIPv4: Bool)]
    private var worker: RendezvousWorker
    /// Of the channel: an order that isn't whole yet.
    private var pending: [UInt8] = []
    private var buffer = [UInt8](repeating: 0, count: 16 << 10)

    init(
        _ sockets: [(descriptor: Int32, isIPv4: Bool)], using numbers: inout some RandomNumberGenerator
    ) {
        self.sockets = sockets
        worker = RendezvousWorker(sockets.map(\.isIPv4), using: &numbers)
    }

    mutating func run(using numbers: inout some RandomNumberGenerator) {
        var waited = ([RendezvousProcess.channel] + sockets.map(\.descriptor)).map {
            pollfd(fd: $0, events: Int16(POLLIN), revents: 0)
        }
        while true {
            guard wait(&waited) else { continue }
            if waited[0].revents != 0, !takeOrders(using: &numbers) { return }
            for (index, socket) in sockets.enumerated() where waited[index + 1].revents != 0 {
                receive(from: socket.descriptor, using: &numbers)
            }
            perform(worker.passTime(to: MonotonicTime.current(), using: &numbers))
        }
    }

    /// - Returns: false after a signal.
    private mutating func wait(_ waited: inout [pollfd]) -> Bool {
        let span = worker.nextDeadline.map { ($0 - MonotonicTime.current()).milliseconds + 1 }
        return poll(&waited, nfds_t(waited.count), span.map { Int32(clamping: $0) } ?? -1) >= 0
    }

    /// - Returns: false where the node has ended, or isn't understood.
    private mutating func takeOrders(using numbers: inout some RandomNumberGenerator) -> Bool {
        let count = recv(RendezvousProcess.channel, &buffer, buffer.count, Int32(MSG_DONTWAIT))
        guard count > 0 else { return count < 0 && (errno == EAGAIN || errno == EINTR) }
        pending += buffer[..<count]
        while pending.count >= 4 {
            let size = pending.prefix(4).reduce(0) { $0 << 8 | Int($1) }
            guard size <= RendezvousProcess.frameBytesMaximum else { return false }
            guard pending.count >= 4 + size else { return true }
            guard let order = RendezvousOrder(canonical: Array(pending[4..<4 + size])) else { return false }
            pending.removeFirst(4 + size)
            perform(worker.take(order, at: MonotonicTime.current(), using: &numbers))
        }
        return true
    }

    private mutating func receive(from socket: Int32, using numbers: inout some RandomNumberGenerator) {
        var address = sockaddr_storage()
        var size = socklen_t(MemoryLayout<sockaddr_storage>.size)
        let count = withUnsafeMutablePointer(to: &address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                recvfrom(
                    socket, &buffer, RendezvousLimits.datagramBytesMaximum + 1, Int32(MSG_DONTWAIT),
                    $0,
                    &size)
            }
        }
        let sender = withUnsafeBytes(of: &address) {
            Endpoint(raw: UnsafeRawBufferPointer(rebasing: $0[..<Int(size)]))
        }
        guard count > 0, let sender, let place = Place(sender) else { return }
        let datagram = Array(buffer[..<count])
        perform(worker.receive(datagram, from: place, at: MonotonicTime.current(), using: &numbers))
    }

    private func perform(_ effects: [RendezvousWorker.Effect]) {
        for effect in effects {
            switch effect {
            case .send(let datagram, let place):
                guard let socket = sockets.first(where: { $0.isIPv4 == place.isIPv4 }) else { continue }
                // What doesn't leave is as lost as what gets lost on its way.
                _ = place.endpoint.withSocketAddress {
                    sendto(
                        socket.descriptor, datagram, datagram.count,
                        Int32(MSG_NOSIGNAL) | Int32(MSG_DONTWAIT), $0, $1)
                }
            case .report(let report): tell(report.encoded())
            }
        }
    }

    private func tell(_ body: [UInt8]) {
        var rest = (0..<4).map { UInt8(truncatingIfNeeded: body.count >> (24 - 8 * $0)) } + body
        while !rest.isEmpty {
            let count = send(RendezvousProcess.channel, rest, rest.count, Int32(MSG_NOSIGNAL))
            if count < 0 && errno == EINTR { continue }
            // The next wait sees the end of the channel.
            guard count > 0 else { return }
            rest.removeFirst(count)
        }
    }
}

extension Place {
    init?(_ endpoint: Endpoint) {
        self.init(
            compact: endpoint.address.bytes + [
                UInt8(endpoint.port >> 8), UInt8(truncatingIfNeeded: endpoint.port),
            ])
    }

    var endpoint: Endpoint { Endpoint(IPAddress(compact.dropLast(2))!, port) }
}
