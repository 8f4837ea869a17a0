// Checks whether the host that a backup came from is still running. The check starts a handshake with that host's node at its
// last known addresses, and reads the certificate in the second message. The third message is never sent, so that no node
// mistakes this process for the original host.

import Glibc
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

package enum BackupSourceHostProbe {
    /// Returns the endpoint at which the host that the backup came from responds, or nil if that host doesn't respond.
    package static func respondingEndpoint(of label: HostBackupHeader) throws(CommandError) -> Endpoint? {
        let identity = label.identity
        let credential = Credential(
            certificate: identity.issuer, chain: [identity.issuer], bundle: identity.bundle,
            staticKey: X25519KeyPair(secret: try KeyFiles.randomKey()),
            signingKey: SigningKeyPair(seed: try KeyFiles.randomKey()),
            policyHead: .initial(of: identity.bundle.id), discoveryKey: identity.discoveryKey)
        for endpoint in label.endpoints {
            let ephemeral = X25519KeyPair(secret: try KeyFiles.randomKey())
            if isSourceHostResponding(at: endpoint, credential, ephemeral) { return endpoint }
        }
        return nil
    }

    package static func readHostRestorationRecord(from file: String, issuer: SigningPublicKey)
        -> HostRestoredFromBackupRecord?
    {
        guard FileStatus(file) != nil,
            let bytes = try? FileContent.read(file, atMost: HostRestoredFromBackupRecord.bytesMaximum)
        else { return nil }
        return HostRestoredFromBackupRecord(canonical: bytes, of: issuer)
    }

    private static func isSourceHostResponding(
        at endpoint: Endpoint, _ credential: Credential, _ ephemeral: X25519KeyPair
    )
        -> Bool
    {
        let socket = Socket.makeConnected(to: endpoint, isBlocking: true) {
            Socket.setSendTimeout(milliseconds: 3_000, on: $0)
            Socket.setReceiveTimeout(milliseconds: 10_000, on: $0)
        }
        guard let socket else { return false }
        defer { close(socket) }
        let now = Now(monotonic: MonotonicTime(nanoseconds: 0), wall: WallTime.current())
        guard var session = try? NodeSession(dialling: credential, makeEphemeral: { ephemeral }, at: now)
        else { return false }
        _ = Socket.send(session.takeOutput(), to: socket)
        let length = FileBytes.read(socket, upTo: 2) ?? []
        guard length.count == 2 else { return false }
        let message = FileBytes.read(socket, upTo: Int(length[0]) << 8 | Int(length[1])) ?? []
        do throws(SessionError) { _ = try session.receive(length + message, at: now) } catch {
            // If the peer's certificate isn't trusted, assume that the peer is the host that the backup came from. The peer may
            // be a node of this domain, certified by a root key that is newer than the backup.
            if case .untrusted = error { return true }
            return false
        }
        return session.peerIssuer?.signingKey == credential.certificate.signingKey
    }
}
