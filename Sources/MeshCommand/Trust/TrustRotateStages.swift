import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import Workloads

struct TrustRotateAdd: Command {
    static let configuration = CommandConfiguration(
        commandName: "add", abstract: "Stage 1: add a new root alongside the old root.",
        discussion: "Exit codes: 0 success, or the dry run passed; 1 failed, or some workloads did not renew."
    )

    @OptionGroup var options: RotationOptions
    @Option(help: "How long the new root is valid, in days.") var days: UInt64 = 3650
    @Option(help: "With --root: the bundle file to write for the hosts.") var out = "mesh-trust.bundle"

    func validate() throws {
        guard (1...36_500).contains(days) else { throw ValidationError("--days must be 1 to 36500") }
    }

    func makeOutput() throws -> CommandOutput {
        let root = try options.rootDirectory()
        let bundle = try root.readTrustBundle()
        guard bundle.roster.founding.count == 1 else {
            throw CommandError(
                "the bundle has \(bundle.roster.founding.count) roots: a rotation is in progress",
                fix: "finish the rotation; mesh trust show prints its stage")
        }
        if let answer = try options.preflightRotationStage(
            "add", .roots(bundle.roots.map { $0.signingKey.keyID.hex }))
        {
            return answer
        }
        let secret = try KeyFiles.randomKey()
        let key = SigningKeyPair(seed: secret)
        let now = KeyFiles.nowInWholeSeconds()
        let following: TrustBundle
        do {
            let contents = CertificateContents(
                kind: .root, trustDomain: bundle.trustDomain, subject: nil, signingKey: key.publicKey,
                notBefore: now - Limits.certificateBackdating, notAfter: now + .seconds(days * 86_400),
                serial: try KeyFiles.randomSerial())
            following = try bundle.nextBundle(
                replacingFoundingRootsWith: bundle.roster.founding + [try contents.signed(by: key)])
        } catch { throw CommandError("cannot create a root certificate: \(error)", fix: "check the clock") }
        // Write the key before the trust bundle, because the rotation couldn't continue if the bundle had a root whose key was lost.
        try KeyFiles.writeAtomically(root.nextKeyFile, secret.withUnsafeBytes { Array($0) })
        try replaceTrustBundle(with: following, inRootDirectory: root)
        return try options.finishStage(
            "add",
            "added the new root key \(key.publicKey.keyID.hex) to \(bundle.trustDomain); next: mesh trust rotate sign"
                + (options.isLocal ? "" : "\nOn each host first: mesh trust install \(out)"), following)
    }

    private func replaceTrustBundle(with bundle: TrustBundle, inRootDirectory root: RootKeyDirectory)
        throws(CommandError)
    {
        guard options.isLocal else { return try root.replaceBundle(bundle, exportingTo: out) }
        try TrustFilesLock.withLock(options.paths) { () throws(CommandError) in
            try root.replaceBundle(bundle, exportingTo: nil)
        }
    }
}

struct TrustRotateSign: Command {
    static let configuration = CommandConfiguration(
        commandName: "sign", abstract: "Stage 2: sign the issuer's certificate with the new root.",
        discussion: "Exit codes: 0 success, or the dry run passed; 1 failed, or some workloads did not renew."
    )

    @OptionGroup var options: RotationOptions

    func makeOutput() throws -> CommandOutput {
        let root = try options.rootDirectory()
        let bundle = try root.readTrustBundle()
        guard bundle.roster.founding.count > 1, let newest = bundle.roster.founding.last else {
            throw CommandError(
                "no rotation is in progress: the trust bundle has only one root certificate",
                fix: "run mesh trust rotate add first")
        }
        if let answer = try options.preflightRotationStage(
            "sign", .issuer(newest.signingKey.keyID.hex, bundle: bundle.sequence))
        {
            return answer
        }
        // An earlier, interrupted attempt may already have moved the new key into `rootKeyFile`.
        let isSwapped = try root.readSigningKey(root.rootKeyFile).publicKey == newest.signingKey
        let key = try root.readSigningKey(isSwapped ? root.rootKeyFile : root.nextKeyFile)
        guard key.publicKey == newest.signingKey else {
            throw CommandError(
                "\(root.nextKeyFile) is not the key of the newest root",
                fix: "restore the directory from a backup")
        }
        let change = { () throws(CommandError) in
            if options.isLocal { try reissueHostIssuerCertificate(signedBy: key) }
            guard !isSwapped else { return }
            try KeyFiles.move(root.rootKeyFile, root.oldKeyFile)
            try KeyFiles.move(root.nextKeyFile, root.rootKeyFile)
        }
        if options.isLocal { try TrustFilesLock.withLock(options.paths, change) } else { try change() }
        if options.isLocal { try options.reSignPolicyAndOrders(underRoots: [newest]) }
        return try options.finishStage(
            "sign",
            options.isLocal
                ? "signed this host's issuer certificate with the new root key; next: mesh trust rotate remove"
                : "the new root key signs from now on, and the old key is still trusted. Next, renew each "
                    + "host's certificate (mesh trust request there, sign here, install there);"
                    + " then run here: mesh trust rotate remove", bundle)
    }

    private func reissueHostIssuerCertificate(signedBy key: SigningKeyPair) throws(CommandError) {
        guard var contents = try StoredTrustState(options.paths)?.issuer?.contents else {
            throw CommandError("this host has no issuer certificate", fix: "the next launch creates one")
        }
        let now = KeyFiles.nowInWholeSeconds()
        contents.notBefore = now - Limits.certificateBackdating
        contents.notAfter = now + Limits.issuerLifetime
        contents.serial = try KeyFiles.randomSerial()
        do {
            let certificate = try contents.signed(by: key)
            try KeyFiles.writeAtomically(options.paths.issuerCertificateFile, certificate.encoded)
        } catch let failure as CommandError {
            throw failure
        } catch { throw CommandError("cannot create a certificate: \(error)", fix: "check the clock") }
    }
}

struct TrustRotateRemove: Command {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Stage 3: remove the old root.",
        discussion: "Exit codes: 0 success, or the dry run passed; 1 failed, or some workloads did not renew."
    )

    @OptionGroup var options: RotationOptions
    @Option(help: "With --root: the bundle file to write for the hosts.") var out = "mesh-trust.bundle"

    func makeOutput() throws -> CommandOutput {
        let root = try options.rootDirectory()
        let bundle = try root.readTrustBundle()
        guard bundle.roster.founding.count > 1, let newest = bundle.roster.founding.last else {
            throw CommandError(
                "no rotation is in progress: the trust bundle has only one root certificate",
                fix: "run mesh trust rotate add first")
        }
        guard try root.readSigningKey(root.rootKeyFile).publicKey == newest.signingKey else {
            throw CommandError(
                "cannot remove the old root certificate: the hosts' issuers are still signed by the old root",
                fix: "run mesh trust rotate sign first")
        }
        // Keep the root certificate that this key rotation has created, and the root certificates of other manager hosts.
        let staying = bundle.roots.filter { $0 == newest || !bundle.roster.founding.contains($0) }
        if let answer = try options.preflightRotationStage(
            "remove", .roots(staying.map { $0.signingKey.keyID.hex }))
        {
            return answer
        }
        // Sign the policy and the deployments again. Since the previous stage of the key rotation, other hosts may have signed
        // some of them with keys that the old root certifies.
        if options.isLocal { try options.reSignPolicyAndOrders(underRoots: staying) }
        let following: TrustBundle
        do { following = try bundle.nextBundle(replacingFoundingRootsWith: [newest]) } catch {
            throw CommandError(
                "cannot create the new trust bundle: \(error)", fix: "restore the directory from a backup")
        }
        if options.isLocal {
            try TrustFilesLock.withLock(options.paths) { () throws(CommandError) in
                try root.replaceBundle(following, exportingTo: nil)
            }
        } else {
            try root.replaceBundle(following, exportingTo: out)
        }
        unlink(root.oldKeyFile)
        return try options.finishStage(
            "remove",
            "removed the old root key; \(bundle.trustDomain) now trusts only the root key \(newest.signingKey.keyID.hex)"
                + (options.isLocal ? "" : "; on each host: mesh trust install \(out)"), following)
    }
}
