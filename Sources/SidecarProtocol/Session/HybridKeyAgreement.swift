// Hybrid key agreement: ML-KEM-768 in addition to X25519, carried in the handshake's identity proofs. A recorded session stays
// secret unless both are broken.
//
//   message 2   the responder's proof has a fresh encapsulation key, if it supports ML-KEM
//   message 3   the initiator's proof has a ciphertext for that key, if it supports ML-KEM
//
// If both were sent, both sides pass the shared secret to MixKey before Split. The proofs are encrypted and authenticated, so an
// intermediary can't remove either field.

import Identity
import Primitives

package struct HybridKeyAgreement {
    private let library: () -> MLKEM?
    private let makeSeed: (Int) -> SecretBytes

    /// An agreement with ML-KEM disabled, which uses X25519 alone.
    package static var off: HybridKeyAgreement {
        HybridKeyAgreement(library: { nil }, makeSeed: { SecretBytes(count: $0) { _ in } })
    }

    /// Creates a hybrid agreement.
    ///
    /// - Parameters:
    ///   - library: returns the ML-KEM implementation. Called only after a peer has shown that it knows this side's static key,
    ///     or has offered an ML-KEM key.
    ///   - makeSeed: returns the given number of fresh random bytes.
    package init(library: @escaping () -> MLKEM?, makeSeed: @escaping (Int) -> SecretBytes) {
        self.library = library
        self.makeSeed = makeSeed
    }

    /// Generates the responder's ML-KEM key pair and puts its public key into the proof. Returns nil if ML-KEM is unavailable.
    func offerEncapsulationKey(in own: inout PeerIdentityProof) -> MLKEM.KeyPair? {
        let pair = library().flatMap { MLKEM.KeyPair($0, seed: makeSeed(64)) }
        own.encapsulation = pair?.publicKey
        return pair
    }

    /// Generates a secret, encapsulates it with the responder's ML-KEM public key, and returns it. The ciphertext goes into
    /// `own`, the initiator's handshake payload. Returns nil unless both sides support ML-KEM.
    func encapsulateSecret(_ theirs: PeerIdentityProof, in own: inout PeerIdentityProof) throws(SessionError)
        -> SecretBytes?
    {
        guard let key = theirs.encapsulation, let kem = library() else { return nil }
        guard let (ciphertext, secret) = kem.encapsulate(to: key, seed: makeSeed(32)) else {
            throw .handshakePayload(.unexpected(field: "ML-KEM key"))
        }
        own.encapsulation = ciphertext
        return secret
    }

    /// Decapsulates the shared secret from the initiator's proof, at the responder. Returns nil if ML-KEM isn't in use.
    static func decapsulateSecret(in theirs: PeerIdentityProof, for pair: MLKEM.KeyPair?) throws(SessionError)
        -> SecretBytes?
    {
        guard let pair, let ciphertext = theirs.encapsulation else { return nil }
        guard let secret = pair.decapsulate(ciphertext) else {
            throw .handshakePayload(.unexpected(field: "ML-KEM ciphertext"))
        }
        return secret
    }
}
