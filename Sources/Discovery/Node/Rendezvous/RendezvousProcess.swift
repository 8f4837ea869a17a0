// Starts `mesh-node rendezvous`, with a channel to it and the sockets that it talks by, and waits for its end.

import Glibc
import Identity
import NIOCore
import NIOPosix
import Primitives
import Rendezvous
import SystemIO
import Transport

/// On one event loop. It ends when its channel does.
final class RendezvousProcess {
    /// Where the process finds the channel; its UDP sockets follow.
    static let channel: Int32 = NodePart.firstDescriptor
    /// The longest message names 64 endpoints.
    static let frameBytesMaximum = 4_096

    private let eventLoop: any EventLoop
    private let report: (RendezvousReport) -> Void
    private let ended: (String) -> Void
    private var connection: (any Channel)?
    private var waiting: [ByteBuffer] = []
    private var isEnding = false

    /// - Parameter ended: called unless `end` was, with the reason.
    init(
        on eventLoop: any EventLoop, report: @escaping (RendezvousReport) -> Void,
        ended: @escaping (String) -> Void
    ) throws(SystemError) {
        self.eventLoop = eventLoop
        self.report = report
        self.ended = ended
        guard let ends = Socket.pair(isBlocking: true) else { throw SystemError("socketpair") }
        let sockets = [Endpoint(IPAddress(v4: 0), 0), Endpoint(IPAddress(high: 0, low: 0), 0)].compactMap {
            RendezvousProcess.open($0)
        }
        defer { for descriptor in sockets + [ends.1] { close(descriptor) } }
        do throws(SystemError) {
            guard !sockets.isEmpty else { throw SystemError("UDP sockets", code: EAFNOSUPPORT) }
            let processID = try NodePart.start("rendezvous", handing: [ends.1] + sockets)
            connect(ends.0, to: processID)
        } catch {
            close(ends.0)
            throw error
        }
    }

    func order(_ order: RendezvousOrder) {
        let frame = ByteBuffer(framing: order.encoded())
        if let connection { connection.writeAndFlush(frame, promise: nil) } else { waiting.append(frame) }
    }

    func end() {
        isEnding = true
        connection?.close(promise: nil)
    }

    // MARK: The start

    /// On any port: nobody outside needs to know it. Nil where the kernel lacks the family.
    private static func open(_ endpoint: Endpoint) -> Int32? {
        Socket.bound(to: endpoint, .datagrams, isBlocking: true) {
            if endpoint.address.isV6 { Socket.set(.ipv6Only, on: $0) }
        }
    }

    private func connect(_ socket: Int32, to processID: pid_t) {
        let bound = NIOLoopBound(self, eventLoop: eventLoop)
        ClientBootstrap(group: eventLoop)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    let decoder = LengthPrefixedDecoder(byteCountMaximum: RendezvousProcess.frameBytesMaximum)
                    try channel.pipeline.syncOperations.addHandlers(
                        ByteToMessageHandler(decoder), ReportReader(process: bound.value))
                }
            }
            .withConnectedSocket(socket)
            .assumeIsolated()
            .whenComplete { result in
                guard case .success(let channel) = result else { return self.wait(for: processID) }
                channel.closeFuture.assumeIsolated().whenComplete { _ in self.wait(for: processID) }
                if self.isEnding { return channel.close(promise: nil) }
                self.connection = channel
                for frame in self.waiting { channel.write(frame, promise: nil) }
                self.waiting = []
                channel.flush()
            }
    }

    /// The child isn't killed, which this process has no right to do: without a channel it ends by itself.
    private func wait(for processID: pid_t) {
        connection = nil
        if let status = ChildProcess.reapIfEnded(processID) {
            if !isEnding { ended("the discovery process exited with status \(status)") }
            return
        }
        eventLoop.assumeIsolated().scheduleTask(in: .milliseconds(100)) { self.wait(for: processID) }
    }

    fileprivate func heard(_ body: [UInt8]) {
        guard !isEnding else { return }
        guard let message = RendezvousReport(canonical: body) else {
            connection?.close(promise: nil)
            return
        }
        report(message)
    }
}

private final class ReportReader: ChannelInboundHandler {
    typealias InboundIn = [UInt8]

    private let process: RendezvousProcess
    init(process: RendezvousProcess) { self.process = process }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) { process.heard(unwrapInboundIn(data)) }

    func errorCaught(context: ChannelHandlerContext, error: any Error) { context.close(promise: nil) }
}
