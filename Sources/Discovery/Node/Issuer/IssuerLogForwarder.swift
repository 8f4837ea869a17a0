// Copies the issuer's standard error to the node's log.

import Identity
import Logging
import NIOCore
import NIOPosix
import Primitives

/// Reads lines from the issuer's pipe and logs them. A line that exceeds the log's line limit is split.
final class IssuerLogForwarder: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer

    private let logger: Logger
    private var line: [UInt8] = []

    private init(logger: Logger) { self.logger = logger }

    static func startForwarding(from pipe: Int32, to logger: Logger, on eventLoop: any EventLoop) {
        NIOPipeBootstrap(group: eventLoop)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try channel.pipeline.syncOperations.addHandler(IssuerLogForwarder(logger: logger))
                }
            }
            .takingOwnershipOfDescriptor(input: pipe)
            .whenFailure { logger.error("cannot read the issuer's log: \($0)") }
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        for byte in unwrapInboundIn(data).readableBytesView {
            if byte != UInt8(ascii: "\n") { line.append(byte) }
            guard byte == UInt8(ascii: "\n") || line.count == Limits.logLineBytesMaximum else { continue }
            logger.warning("issuer: \(String(decoding: line, as: UTF8.self))")
            line.removeAll(keepingCapacity: true)
        }
    }
}
