// ML-KEM-768 beside X25519, inside a handshake's proofs: a recorded session stays secret unless both are broken.
//
//   message 2   the responder's proof has a fresh encapsulation key, where it can make one
//   message 3   the initiator's proof has a ciphertext for that key, where it can make one
//
// Where both were sent, both sides do MixKey with the secret before Split. The proofs are sealed, so nobody between the two
// can take either field out.

import Identity
import Primitives

package struct HybridAgreement {
    private let library: () -> MLKEM?
    private let makeSeed: (Int) -> SecretBytes

    /// X25519 alone.
    package static var off: HybridAgreement {
        HybridAgreement(library: { nil }, makeSeed: { SecretBytes(count: $0) { _ in } })
    }

    /// - Parameters:
    ///   - library: called only once a peer has shown that it knows our key, or has offered its own.
    ///   - makeSeed: so many fresh random bytes.
    package init(library: @escaping () -> MLKEM?, makeSeed: @escaping (Int) -> SecretBytes) {
        self.library = library
        self.makeSeed = makeSeed
    }

    /// Puts the responder's key into its proof.
    func offer(in own: inout PeerProof) -> MLKEM.KeyPair? {
        let pair = library().flatMap { MLKEM.KeyPair($0, seed: makeSeed(64)) }
        own.encapsulation = pair?.publicKey
        return pair
    }

    /// Puts the initiator's ciphertext into its proof, and returns the secret.
    func answer(_ theirs: PeerProof, in own: inout PeerProof) throws(SessionError) -> SecretBytes? {
        guard let key = theirs.encapsulation, let kem = library() else { return nil }
        guard let (ciphertext, secret) = kem.encapsulate(to: key, seed: makeSeed(32)) else {
            throw .handshakePayload(.unexpected(field: "ML-KEM key"))
        }
        own.encapsulation = ciphertext
        return secret
    }

    /// The responder's secret.
    static func secret(in theirs: PeerProof, for pair: MLKEM.KeyPair?) throws(SessionError) -> SecretBytes? {
        guard let pair, let ciphertext = theirs.encapsulation else { return nil }
        guard let secret = pair.decapsulate(ciphertext) else {
            throw .handshakePayload(.unexpected(field: "ML-KEM ciphertext"))
        }
        return secret
    }
}
