import Identity
import Primitives

/// The credentials that a sidecar presents to peers that connect to it. A replaced credential normally stays usable until its
/// certificate expires, because peers may still receive announcements with the old key.
///
/// The object belongs to one event loop, and is shared by all accepted connections.
package final class CredentialSource {
    package private(set) var current: Credential
    /// The replaced credentials that are still usable, newest first.
    package private(set) var replaced: [Credential] = []

    package let pools: LinkedPoolBundles
    private var answered = HandshakeReplayCache()

    package init(_ credential: Credential, pools: LinkedPoolBundles = LinkedPoolBundles()) {
        current = credential
        self.pools = pools
    }

    /// Records that a handshake's first message was answered. Returns false if any connection that shares this object has already
    /// answered the same message, which indicates a replay.
    func markAnsweredUnlessReplayed(_ flight: InitialHandshakePacket) -> Bool { answered.insert(flight) }

    /// The keys that verify the authentication tag of a peer's first handshake message. `FirstHandshakeMessageFilter` checks the
    /// tag before the message reaches a session.
    package var firstFlightKeys: HandshakeTagKeySet {
        var keys = HandshakeTagKeySet(
            domain: current.bundle.id, staticKeys: ([current] + replaced).map(\.staticKey.publicKey))
        // This sidecar may ask a peer to connect back to it. Add the key with which such a peer authenticates its first handshake
        // message.
        keys.addTagKeys(
            [InitialHandshakePacket.authenticationTagKey(discoveryKey: current.discoveryKey.bytes)],
            for: .called,
            of: current.bundle.id)
        return keys
    }

    package func renew(_ credential: Credential, at now: WallTime) {
        replaced.insert(current, at: 0)
        current = credential
        dropExpiredCredentials(at: now)
    }

    /// Returns the credential that the peer dialled. The tag in the peer's first handshake message is computed from that
    /// credential's static key.
    func credentialMatchingTag(of flight: InitialHandshakePacket, at now: WallTime) -> Credential? {
        dropExpiredCredentials(at: now)
        return ([current] + replaced).first {
            flight.hasValidTag(
                for: InitialHandshakePacket.authenticationTagKey(staticKey: $0.staticKey.publicKey))
        }
    }

    /// Drops replaced credentials that have expired or exceed the limit. No clock skew is allowed for this sidecar's own certificates.
    private func dropExpiredCredentials(at now: WallTime) {
        replaced.removeAll { $0.certificate.notAfter <= now }
        if replaced.count > Limits.replacedCredentialsMaximum {
            replaced.removeLast(replaced.count - Limits.replacedCredentialsMaximum)
        }
    }
}
