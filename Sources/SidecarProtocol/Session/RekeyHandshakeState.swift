// The state of a re-handshake inside a session. It replaces the ephemeral keys, and presents a side's new static key and
// certificate if it has them.
//
//   rekey initiator                            rekey responder
//   REKEY1: e es                  ─────────▶
//                                 ◀─────────   REKEY2: e ee {versions, leaf, chain}
//   REKEY3: s se {versions, leaf, ─────────▶   the last frame of its record; receives with the new key
//   chain}; sends with the new key             from the next record
//                                 ◀─────────   REKEYED: the last frame of its record
//   receives with the new key                  sends with the new key
//   from the next record
//
// TCP keeps the records in order, so both sides change keys at the same record and flows aren't affected. The pattern is XK,
// because the initiator knows the other side's static key from the previous handshake. Only the initiator can therefore present a
// new key, so a side that gets one starts a rekey. The prologue binds the handshake to the session that it renews.
//
// If both sides start simultaneously, the one with the lower current static key continues. The other abandons its attempt, and
// starts again afterwards if it still has a new credential to present.

import Identity

enum RekeyHandshakeState {
    case idle
    case sentFirst(HandshakeState, Credential)
    case sentSecond(HandshakeState, MLKEM.KeyPair?)
    /// REKEY3 was sent. The new receiving key takes effect after REKEYED arrives.
    case sentThird(HandshakeResult)

    static func noisePrologue(firstHash: [UInt8], currentHash: [UInt8]) -> [UInt8] {
        Array("mesh/1 rekey".utf8) + firstHash + currentHash
    }
}

func isKeyLexicographicallyLess(_ one: X25519PublicKey, than other: X25519PublicKey) -> Bool {
    one.bytes.lexicographicallyPrecedes(other.bytes)
}
