import Identity
import NIOCore
import Primitives
import Transport

/// Refuses to connect to an address that a link doesn't allow. The other pool controls the DNS name in its token, so the name's
/// addresses need the same check as announced addresses.
final class PoolAddressFilter: ChannelOutboundHandler {
    typealias OutboundIn = ByteBuffer

    struct Refusal: Error, CustomStringConvertible {
        var description: String { "the link doesn't allow this address" }
    }

    private let isAllowed: (IPAddress) -> Bool

    init(isAllowed: @escaping (IPAddress) -> Bool) { self.isAllowed = isAllowed }

    func connect(context: ChannelHandlerContext, to address: SocketAddress, promise: EventLoopPromise<Void>?)
    {
        guard let endpoint = Endpoint(address), isAllowed(endpoint.address) else {
            promise?.fail(Refusal())
            return
        }
        context.connect(to: address, promise: promise)
    }
}
