// The event loop of `mesh-node rendezvous`. It passes datagrams between the UDP sockets and the DHT logic, and commands and
// reports between that logic and the node.

import Glibc
import Identity
import Primitives
import Rendezvous
import SystemIO
import Transport

struct DHTEventLoop {
    private let sockets: [(descriptor: Int32, isIPv4: Bool)]
    private var worker: DualStackDHTClient
    /// The received bytes of an incomplete command from the node.
    private var pending: [UInt8] = []
    private var buffer = [UInt8](repeating: 0, count: 16 << 10)

    init(
        _ sockets: [(descriptor: Int32, isIPv4: Bool)], using numbers: inout some RandomNumberGenerator
    ) {
        self.sockets = sockets
        worker = DualStackDHTClient(sockets.map(\.isIPv4), using: &numbers)
    }

    mutating func run(using numbers: inout some RandomNumberGenerator) {
        var waited = ([DHTProcessHandle.channel] + sockets.map(\.descriptor)).map(Poll.Source.input)
        while true {
            guard waitForInput(&waited) else { continue }
            if waited[0].isReady, !readCommands(using: &numbers) { return }
            for (index, socket) in sockets.enumerated() where waited[index + 1].isReady {
                receiveDatagram(from: socket.descriptor, using: &numbers)
            }
            perform(worker.passTime(to: MonotonicTime.current(), using: &numbers))
        }
    }

    /// Waits for input or the worker's next deadline. Returns false if the wait was interrupted by a signal or failed.
    private mutating func waitForInput(_ waited: inout [Poll.Source]) -> Bool {
        let duration = worker.nextDeadline.map { ($0 - MonotonicTime.current()).milliseconds + 1 }
        let outcome = Poll.wait(for: &waited, milliseconds: duration.map { Int(clamping: $0) } ?? -1)
        return outcome == .ready || outcome == .timedOut
    }

    /// Reads and executes commands from the node. Returns false if the channel has closed or failed, or if a command is invalid.
    private mutating func readCommands(using numbers: inout some RandomNumberGenerator) -> Bool {
        let count = recv(DHTProcessHandle.channel, &buffer, buffer.count, Int32(MSG_DONTWAIT))
        guard count > 0 else { return count < 0 && (errno == EAGAIN || errno == EINTR) }
        pending += buffer[..<count]
        do {
            while let body = try LengthPrefix.takeFrame(
                from: &pending, atMost: DHTProcessHandle.frameBytesMaximum)
            {
                guard let order = DHTProcessRequest(canonical: body) else { return false }
                perform(worker.handleRequest(order, at: MonotonicTime.current(), using: &numbers))
            }
        } catch { return false }
        return true
    }

    private mutating func receiveDatagram(from socket: Int32, using numbers: inout some RandomNumberGenerator)
    {
        let limit = DHTLimits.datagramBytesMaximum + 1
        guard let (count, sender) = Socket.receiveDatagram(from: socket, into: &buffer, atMost: limit),
            count > 0, let sender, let endpoint = DHTEndpoint(sender)
        else { return }
        let datagram = Array(buffer[..<count])
        perform(worker.receive(datagram, from: endpoint, at: MonotonicTime.current(), using: &numbers))
    }

    private func perform(_ effects: [DualStackDHTClient.Effect]) {
        for effect in effects {
            switch effect {
            case .send(let datagram, let endpoint):
                guard let socket = sockets.first(where: { $0.isIPv4 == endpoint.isIPv4 }) else { continue }
                Socket.sendDatagram(datagram, by: socket.descriptor, to: endpoint.endpoint)
            case .report(let report): sendReport(report.encoded())
            }
        }
    }

    private func sendReport(_ body: [UInt8]) {
        // Errors are ignored, because the next wait detects the closed channel.
        try? FramedStream(descriptor: DHTProcessHandle.channel).write(body)
    }
}

extension DHTEndpoint {
    init?(_ endpoint: Endpoint) {
        self.init(
            compact: endpoint.address.bytes + [
                UInt8(endpoint.port >> 8), UInt8(truncatingIfNeeded: endpoint.port),
            ])
    }

    var endpoint: Endpoint { Endpoint(IPAddress(compact.dropLast(2))!, port) }
}
