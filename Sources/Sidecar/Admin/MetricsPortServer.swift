// Serves `--metrics-port`: the read-only routes that Prometheus and the kubelet need over TCP.
//
// The port is exposed to the network, and this process holds private keys. So requests are only compared with the known request
// lines, and never reach an HTTP parser.

import CLinuxShims
import Glibc
import NIOCore
import NIOPosix
import Primitives
import SidecarLogic
import SystemIO
import Transport
import Workloads

final class MetricsPortServer {
    private let driver: SidecarDriver
    /// The accepted connections, oldest first.
    private var connections: [any Channel] = []

    private static let connectionsMaximum: Int = 32

    private init(_ driver: SidecarDriver) { self.driver = driver }

    /// Starts listening on the metrics port, if one is configured.
    static func open(driver: SidecarDriver) throws(SystemError) {
        guard let number = driver.core.configuration.metricsPort else { return }
        let socket: Int32 = mesh_publish([UInt8](), 0, number, 1)
        guard socket >= 0 else { throw SystemError("bind(\(number))") }
        let port = NIOLoopBound(MetricsPortServer(driver), eventLoop: driver.loop)
        _ = ServerBootstrap(group: driver.loop)
            .childChannelInitializer { channel in
                channel.eventLoop.makeCompletedFuture { try port.value.accept(channel) }
            }
            .withBoundSocket(socket)
    }

    private func accept(_ channel: any Channel) throws {
        connections.removeAll { !$0.isActive }
        // Evict the oldest connection at the limit, so that idle connections can't lock Prometheus out.
        if connections.count >= Self.connectionsMaximum { connections.removeFirst().close(promise: nil) }
        connections.append(channel)
        try channel.pipeline.syncOperations.addHandler(Connection(self))
    }

    private func respond(
        to head: [UInt8], on channel: any Channel, _ answer: @escaping (AdminResponse) -> Void
    ) {
        func asks(for path: String) -> Bool {
            [" ", "?"].contains { head.starts(with: "GET \(path)\($0)".utf8) }
        }
        if let path = ["/metrics", "/ready", "/live"].first(where: asks) {
            driver.admin.respond(to: AdminRequest(method: .get, path: path, body: []), answer)
        } else if asks(for: "/drained") {
            respondWhenDrained(until: .current() + StandaloneSidecarMode.drainTimeout, on: channel, answer)
        } else {
            answer(.text(404, "this port serves GET /metrics, /ready, /live and /drained"))
        }
    }

    /// Responds once the sidecar has drained or `deadline` has passed. A Pod's stop hook waits for this response, so that the
    /// application can finish serving open connections.
    private func respondWhenDrained(
        until deadline: MonotonicTime, on channel: any Channel, _ answer: @escaping (AdminResponse) -> Void
    ) {
        guard channel.isActive else { return }
        guard !driver.drainer.isDrained else { return answer(.text(200, "drained")) }
        guard MonotonicTime.current() < deadline else { return answer(.text(200, "timed out")) }
        driver.loop.assumeIsolated().scheduleTask(in: .milliseconds(50)) { [self] in
            respondWhenDrained(until: deadline, on: channel, answer)
        }
    }

    private final class Connection: ChannelInboundHandler {
        typealias InboundIn = ByteBuffer

        private let port: MetricsPortServer
        /// The bytes of the request head received so far, or nil once the head is complete.
        private var received: [UInt8]? = []
        private var timer: Scheduled<Void>?

        private static let headBytesMaximum: Int = 8_192

        init(_ port: MetricsPortServer) { self.port = port }

        func channelActive(context: ChannelHandlerContext) {
            let channel: any Channel = context.channel
            timer = context.eventLoop.scheduleTask(in: .seconds(40)) { channel.close(promise: nil) }
        }

        func channelInactive(context: ChannelHandlerContext) { timer?.cancel() }
        func errorCaught(context: ChannelHandlerContext, error: any Error) { context.close(promise: nil) }

        func channelRead(context: ChannelHandlerContext, data: NIOAny) {
            guard let known = received.take() else { return }
            let bytes: [UInt8] = known + unwrapInboundIn(data).readableBytesView
            guard bytes.count <= Self.headBytesMaximum else { return context.close(promise: nil) }
            guard HTTPMessageHead.splitAtEmptyLine(bytes) != nil else {
                received = bytes
                return
            }
            let channel: any Channel = context.channel
            port.respond(to: bytes, on: channel) { response in
                let head: String =
                    "HTTP/1.1 \(response.status) \(response.status == 200 ? "OK" : "Error")\r\n"
                    + "Content-Type: \(response.contentType)\r\nContent-Length: \(response.body.count)\r\n"
                    + "Connection: close\r\n\r\n"
                channel.writeAndFlush(ByteBuffer(bytes: Array(head.utf8) + response.body)).whenComplete { _ in
                    channel.close(promise: nil)
                }
            }
        }
    }
}
