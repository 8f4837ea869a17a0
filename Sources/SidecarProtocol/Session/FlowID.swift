import Identity
import Primitives

extension FlowID {
    /// Derives the flow ID, which is the same at both ends: a hash of the stream number, keyed with the 32-byte hash of the
    /// session's first handshake, which is unique to the session.
    package init(handshakeHash: [UInt8], stream: StreamID) {
        var name: [UInt8] = []
        name.reserveCapacity(FlowID.context.count + 4)
        name += FlowID.context
        name.appendBigEndian(stream.number)
        self.init(BLAKE2b.hash(name, key: handshakeHash, count: 16))!
    }

    private static let context = Array("mesh/1 flow".utf8)
}
