// Starts the DHT process `mesh-node rendezvous` with a control channel and its UDP sockets, and waits for it to exit.

import Glibc
import Identity
import NIOCore
import NIOPosix
import Primitives
import Rendezvous
import SystemIO
import Transport

/// A handle to the DHT child process, which exits when its channel closes. Must be used on one event loop.
final class DHTProcessHandle {
    /// The descriptor number of the control channel in the child process. The child's UDP sockets have the next numbers.
    static let channel: Int32 = NodeSubprocess.firstDescriptor
    /// The maximum size of a control message. The longest one lists 128 endpoints.
    static let frameBytesMaximum = 4_096

    private let eventLoop: any EventLoop
    private let report: (DHTProcessReport) -> Void
    private let ended: (String) -> Void
    private var connection: (any Channel)?
    private var waiting: [ByteBuffer] = []
    private var isEnding = false

    /// Starts the child process.
    ///
    /// - Parameter ended: called with the reason when the process exits, unless `stop` was called.
    init(
        on eventLoop: any EventLoop, report: @escaping (DHTProcessReport) -> Void,
        ended: @escaping (String) -> Void
    ) throws(SystemError) {
        self.eventLoop = eventLoop
        self.report = report
        self.ended = ended
        guard let ends = Socket.pair(isBlocking: true) else { throw SystemError("socketpair") }
        let sockets = [Endpoint(IPAddress(v4: 0), 0), Endpoint(IPAddress(high: 0, low: 0), 0)].compactMap {
            DHTProcessHandle.openUDPSocket($0)
        }
        defer { for descriptor in sockets + [ends.1] { close(descriptor) } }
        do throws(SystemError) {
            guard !sockets.isEmpty else { throw SystemError("UDP sockets", code: EAFNOSUPPORT) }
            let processID = try NodeSubprocess.start("rendezvous", passingDescriptors: [ends.1] + sockets)
            attachControlChannel(ends.0, processID: processID)
        } catch {
            close(ends.0)
            throw error
        }
    }

    func send(_ order: DHTProcessRequest) {
        let frame = ByteBuffer(framing: order.encoded())
        if let connection { connection.writeAndFlush(frame, promise: nil) } else { waiting.append(frame) }
    }

    func stop() {
        isEnding = true
        connection?.close(promise: nil)
    }

    // MARK: Startup

    /// Opens a UDP socket, on an arbitrary port because no outsider needs to know it. Returns nil on failure, such as an
    /// unsupported address family.
    private static func openUDPSocket(_ endpoint: Endpoint) -> Int32? {
        Socket.makeBound(to: endpoint, .datagrams, isBlocking: true) {
            if endpoint.address.isV6 { Socket.set(.ipv6Only, on: $0) }
        }
    }

    private func attachControlChannel(_ socket: Int32, processID: pid_t) {
        let bound = NIOLoopBound(self, eventLoop: eventLoop)
        ClientBootstrap(group: eventLoop)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    let decoder = LengthPrefixedDecoder(byteCountMaximum: DHTProcessHandle.frameBytesMaximum)
                    try channel.pipeline.syncOperations.addHandlers(
                        ByteToMessageHandler(decoder), DHTControlFrameHandler(process: bound.value))
                }
            }
            .withConnectedSocket(socket)
            .assumeIsolated()
            .whenComplete { result in
                guard case .success(let channel) = result else { return self.pollForExit(of: processID) }
                channel.closeFuture.assumeIsolated().whenComplete { _ in self.pollForExit(of: processID) }
                if self.isEnding { return channel.close(promise: nil) }
                self.connection = channel
                for frame in self.waiting { channel.write(frame, promise: nil) }
                self.waiting = []
                channel.flush()
            }
    }

    /// Polls until the child has exited, and reaps it. The node's sandbox forbids killing the child, which exits by itself once
    /// its channel is closed.
    private func pollForExit(of processID: pid_t) {
        connection = nil
        if let status = ChildProcess.reapIfEnded(processID) {
            if !isEnding { ended("the discovery process exited with status \(status)") }
            return
        }
        eventLoop.assumeIsolated().scheduleTask(in: .milliseconds(100)) { self.pollForExit(of: processID) }
    }

    fileprivate func handleFrame(_ body: [UInt8]) {
        guard !isEnding else { return }
        guard let message = DHTProcessReport(canonical: body) else {
            connection?.close(promise: nil)
            return
        }
        report(message)
    }
}

private final class DHTControlFrameHandler: ChannelInboundHandler {
    typealias InboundIn = [UInt8]

    private let process: DHTProcessHandle
    init(process: DHTProcessHandle) { self.process = process }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        process.handleFrame(unwrapInboundIn(data))
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) { context.close(promise: nil) }
}
