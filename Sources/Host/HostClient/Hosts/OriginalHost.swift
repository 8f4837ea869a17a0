// Whether the host of a backup still runs: its node is called at its last addresses, and shows its certificate in the
// second message of the handshake. The third is never sent, so that no node takes the caller for that host.

import Glibc
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

package enum OriginalHost {
    /// The endpoint at which the original host answers; nil if it doesn't.
    package static func place(of label: BackupLabel) throws(CommandError) -> Endpoint? {
        let identity = label.identity
        let credential = Credential(
            certificate: identity.issuer, chain: [identity.issuer], bundle: identity.bundle,
            staticKey: X25519KeyPair(secret: try KeyFiles.random()),
            signingKey: SigningKeyPair(seed: try KeyFiles.random()),
            policyHead: .initial(of: identity.bundle.id), discoveryKey: identity.discoveryKey)
        for endpoint in label.endpoints {
            let ephemeral = X25519KeyPair(secret: try KeyFiles.random())
            if answers(at: endpoint, credential, ephemeral) { return endpoint }
        }
        return nil
    }

    package static func restoration(in file: String, of issuer: SigningPublicKey) -> HostRestoration? {
        guard FileStatus(file) != nil,
            let bytes = try? FileContent.read(file, atMost: HostRestoration.bytesMaximum)
        else { return nil }
        return HostRestoration(canonical: bytes, of: issuer)
    }

    private static func answers(at endpoint: Endpoint, _ credential: Credential, _ ephemeral: X25519KeyPair)
        -> Bool
    {
        let socket = Socket.connected(to: endpoint, isBlocking: true) {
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
            // A node of the domain, certified by a root that is newer than the backup: it may be the original.
            if case .untrusted = error { return true }
            return false
        }
        return session.peerIssuer?.signingKey == credential.certificate.signingKey
    }
}
