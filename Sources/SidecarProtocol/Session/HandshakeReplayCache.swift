import Identity
import Primitives

/// A replay cache of the first handshake messages that were recently answered.
///
/// A replayed message has a valid tag, so each replay would cost the Diffie-Hellman operations that the tag is meant to avoid. A
/// legitimate caller uses a new ephemeral key each time, and never repeats a message. Only messages with a valid tag are cached,
/// so that an unauthenticated peer can't fill the cache.
struct HandshakeReplayCache {
    /// The keyed hash (tag) of a whole first handshake message, which is sufficient to identify the message.
    private typealias Tag = InitialHandshakePacket.PackedAuthTag

    private var newer: Set<Tag> = []
    private var older: Set<Tag> = []

    /// Adds a first handshake message to the cache. Returns false if it was already there, which indicates a replay.
    mutating func insert(_ flight: InitialHandshakePacket) -> Bool {
        guard !newer.contains(flight.shortTag), !older.contains(flight.shortTag) else { return false }
        if newer.count >= Limits.answeredFlightsMaximum / 2 {
            older = newer
            newer = []
        }
        newer.insert(flight.shortTag)
        return true
    }
}
