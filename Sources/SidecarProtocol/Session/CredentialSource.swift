import Identity
import Primitives

/// The credentials that a sidecar presents to peers that dial it: the current one, and each replaced one until its leaf expires,
/// because announcements with an old key may still be circulating.
///
/// The object belongs to one event loop, and is shared by all accepted links.
package final class CredentialSource {
    package private(set) var current: Credential
    /// The replaced credentials that are still usable, newest first.
    package private(set) var replaced: [Credential] = []

    private var answered = HandshakeReplayCache()

    package init(_ credential: Credential) { current = credential }

    /// Records a first handshake message as answered. Returns false if any link of this source has answered it before, which
    /// indicates a replay.
    func recordHandshakeUnlessReplayed(_ flight: FirstFlight) -> Bool { answered.insert(flight) }

    /// The keys with which a `FirstHandshakeMessageFilter` checks first handshake messages before they reach a session.
    package var firstFlightKeys: HandshakeTagKeys {
        var keys = HandshakeTagKeys(
            domain: current.bundle.id, staticKeys: ([current] + replaced).map(\.staticKey.publicKey))
        // The key for peers that were asked to call back.
        keys.addTagKeys(
            [FirstFlight.tagKey(discoveryKey: current.discoveryKey.bytes)], for: .called,
            of: current.bundle.id)
        return keys
    }

    package func renew(_ credential: Credential, at now: WallTime) {
        replaced.insert(current, at: 0)
        current = credential
        dropExpiredCredentials(at: now)
    }

    /// Returns the credential whose static key the tag of this first handshake message was computed for.
    func credential(for flight: FirstFlight, at now: WallTime) -> Credential? {
        dropExpiredCredentials(at: now)
        return ([current] + replaced).first {
            flight.hasValidTag(for: FirstFlight.tagKey(staticKey: $0.staticKey.publicKey))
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
