import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

/// The secrets of the tokens that this manager has created for containers to join the domain (guest tokens). The secrets are
/// stored for compatibility: a container whose mesh was built from commit `fbf1f80b` joins with the secret itself.
struct GuestTokenSecretStore {
    private let paths: MeshPaths
    /// The secrets, keyed by the opaque ID that identifies each in a first handshake message.
    private(set) var all: [TrustDomainID: InvitationSecret] = [:]

    init(_ paths: MeshPaths) { self.paths = paths }

    mutating func loadFromDisk() throws(FileError) { setSecrets(try read()) }

    /// Saves a new secret, and drops the secrets of tokens that the issuer no longer lists.
    mutating func add(_ secret: InvitationSecret) throws(FileError) {
        let known: Set<[UInt8]> = Set(try GuestRegistrar.readGuestTokenRegistry(paths).tokens.map(\.id))
        let secrets: [InvitationSecret] = (try read().filter { $0 != secret } + [secret]).filter {
            known.contains($0.tokenID)
        }
        try Directory.makePrivate(Directory.parent(of: paths.guestSecretsFile))
        try FileBytes.replace(paths.guestSecretsFile, with: GuestTokenRegistry.encoded(secrets: secrets))
        setSecrets(secrets)
    }

    private mutating func setSecrets(_ secrets: [InvitationSecret]) {
        all = Dictionary(secrets.map { ($0.opaqueDomainID, $0) }) { $1 }
    }

    private func read() throws(FileError) -> [InvitationSecret] {
        let path: String = paths.guestSecretsFile
        guard let bytes = try FileBytes.readPrivate(path, limit: Limits.hostsFileBytesMaximum, isSecret: true)
        else { return [] }
        do { return try GuestTokenRegistry.decodeSecrets(bytes) } catch {
            throw FileError(
                path, "the secrets of guest tokens are corrupt (\(error))",
                fix: "restore the file from a backup, or remove it and create new tokens")
        }
    }
}
