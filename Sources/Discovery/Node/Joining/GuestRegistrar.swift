import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

/// Handles requests about guest tokens, with which containers join the domain without being hosts. Admitting such a container
/// writes nothing, and so works even if the disk is full.
struct GuestRegistrar {
    let paths: MeshPaths
    let signer: HostCertificateSigner

    static func readGuestTokenRegistry(_ paths: MeshPaths) throws(FileError) -> GuestTokenRegistry {
        let path: String = paths.guestRegisterFile
        guard let bytes = try FileBytes.readPrivate(path, limit: Limits.guestRegisterBytes) else {
            return GuestTokenRegistry()
        }
        do { return try GuestTokenRegistry(canonical: bytes) } catch {
            throw FileError(
                path, "the list of guest tokens is corrupt (\(error))",
                fix: "restore it from a backup, or remove it and create new tokens")
        }
    }

    func createToken(
        _ proofHash: [UInt8], allowedWorkloads names: [IdentityPattern],
        lifetime life: MonotonicTime.Duration,
        isRevoked revokes: ([UInt8]) -> Bool, at now: WallTime
    ) throws {
        var register: GuestTokenRegistry = try GuestRegistrar.readGuestTokenRegistry(paths)
        register.cancelTokens(where: revokes)
        try register.addToken(
            proofHash, toRun: names, for: life, bundle: signer.domain.bundle.encoded, at: now)
        // Sign a trial certificate with the longest possible host name, to check that the token's workload names fit in a
        // certificate. Names that don't fit then fail when the token is created, instead of each time a container joins with it.
        let longest = IssuerCertificateRequest(
            host: String(repeating: "a", count: Limits.nameBytesMaximum),
            issuerKey: signer.domain.issuerKey.publicKey)
        if let token = register.tokens.last {
            _ = try signer.signGuestCertificate(for: longest, token: token)
        }
        try FileBytes.replace(paths.guestRegisterFile, with: register.encoded())
    }

    func cancelToken(_ id: [UInt8]) throws(FileError) {
        var register: GuestTokenRegistry = try GuestRegistrar.readGuestTokenRegistry(paths)
        register.cancelTokens { $0 == id }
        try FileBytes.replace(paths.guestRegisterFile, with: register.encoded())
    }

    func signSharedToken(
        _ id: [UInt8], verifier: SigningPublicKey, addresses: [SharedGuestToken.Address], at now: WallTime
    )
        throws -> SharedGuestToken
    {
        guard
            let token = try GuestRegistrar.readGuestTokenRegistry(paths).tokens.first(where: { $0.id == id }),
            token.isActive(at: now)
        else { throw JoinRefusal.unknown }
        // When the domain's root key is replaced, the tokens that were created under the previous root key become invalid.
        guard signer.isOwnRootActive(in: try TrustBundle(canonical: token.bundle)) else {
            throw JoinRefusal.guestTokenEnded
        }
        return try signer.signSharedGuestToken(token, verifier: verifier, addresses: addresses)
    }

    /// Signs a certificate for a container that joins with a guest token, whichever manager host created that token. Verifies the
    /// request again, because this process doesn't trust mesh-node's check.
    func signGuestCertificate(
        _ request: GuestJoinRequest, token: SharedGuestToken, isRevoked revokes: ([UInt8]) -> Bool,
        at now: WallTime
    )
        throws -> Certificate
    {
        let bundle: TrustBundle = signer.domain.bundle
        guard token.hasTrustedSignature(in: bundle) else { throw JoinRefusal.guestTokenEnded }
        guard !revokes(signer.domain.issuerKey.publicKey.keyID) else { throw JoinRefusal.noManagerForGuests }
        return try signer.signGuestCertificate(
            for: token.validateGuestRequest(request, in: bundle.roster, isRevoked: revokes, at: now),
            token: token.terms)
    }

    /// Admits a container that runs the mesh build of commit `fbf1f80b`, which authenticates with the guest token's secret
    /// itself. Returns nil if `proof` doesn't belong to a guest token.
    func admitGuestUsingTokenSecret(
        _ request: IssuerCertificateRequest, proof: [UInt8], isRevoked revokes: ([UInt8]) -> Bool
    )
        throws
        -> JoinAnswer?
    {
        var register: GuestTokenRegistry = try GuestRegistrar.readGuestTokenRegistry(paths)
        // The token may have been cancelled on another host, or after this disk's backup was made.
        register.cancelTokens(where: revokes)
        guard let token = register.token(matchingProof: proof) else { return nil }
        guard !revokes(request.issuerKey.keyID) else { throw JoinRefusal.guestRevoked }
        let grant = try IssuerCertificateGrant(
            bundle: TrustBundle(canonical: token.bundle), discoveryKey: signer.domain.discoveryKey,
            issuer: signer.signGuestCertificate(for: request, token: token))
        return .admitted(grant, by: signer.domain.issuerCertificate.hostName ?? "")
    }
}
