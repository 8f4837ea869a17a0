import Identity
import Primitives

extension FlowID {
    /// The same at both ends: a hash of the stream's number, keyed by the hash of the session's first
    /// handshake (32 bytes), which is like no other session's.
    package init(handshakeHash: [UInt8], stream: StreamID) {
        var name = FlowID.context
        name.appendBigEndian(stream.number)
        self.init(BLAKE2b.hash(name, key: handshakeHash, count: 16))!
    }

    private static let context = Array("mesh/1 flow".utf8)
}
