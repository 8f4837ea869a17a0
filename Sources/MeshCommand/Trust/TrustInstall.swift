import ArgumentParser
import HostClient
import HostSupport
import Identity
import Primitives
import Workloads

struct TrustInstall: Command {
    static let configuration = CommandConfiguration(
        commandName: "install",
        abstract: "Install a signed grant, or a new trust bundle.",
        discussion: """
            Installing a grant for another domain joins that domain. An existing local domain is moved \
            aside, never deleted. Stop all workloads first, because their identities belong to the old \
            domain; the node restarts automatically. A grant or bundle for the same domain is installed \
            while workloads run, and they renew their certificates immediately. It is rejected if it would \
            cut off a workload.
            Exit codes: 0 installed, or the dry run passed; 1 unsuitable file, workloads are running, or \
            workloads would be cut off.
            """)

    @Argument(help: "The grant or bundle file.") var grant: String
    @OptionGroup var rehearsal: DryRunOptions

    var options: ReportOptions { rehearsal.report }

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let bytes = try FileContent.read(grant, atMost: Limits.trustGrantBytesMaximum + 1)
        if let bundle = try? TrustBundle(canonical: bytes) { return try installTrustBundle(bundle, paths) }
        let given: IssuerCertificateGrant
        do { given = try IssuerCertificateGrant(canonical: bytes) } catch {
            throw CommandError(
                "\(grant) isn't a trust grant (a host's signed certificate file): \(error)",
                fix: "create it with mesh trust sign")
        }
        let secret = try readCertificateRequestKey(paths)
        let key = SigningKeyPair(seed: secret)
        if let objection = given.validationError(
            forIssuerKey: key.publicKey, at: KeyFiles.nowInWholeSeconds())
        {
            throw CommandError("cannot install \(grant): \(objection)", fix: "create and sign a new request")
        }
        let current = try StoredTrustState(paths)
        let isSameDomain = current?.bundle.id == given.bundle.id
        if !isSameDomain { try TrustDomainMigration.requireNoRunningWorkloads(paths) }
        if isSameDomain {
            return try installRenewedIssuerCertificate(grant: given, secret: secret, paths: paths)
        }
        TrustDomainMigration.stopNode(paths)
        try TrustDomainMigration.moveDomainFilesAside(paths, current)
        try TrustDomainMigration.installTrustGrant(given, issuerKey: secret, paths)
        if options.json {
            let facts: JSON = .object([
                "host": .text(given.issuer.identity?.description ?? ""),
                "trust_domain": .text(given.bundle.trustDomain), "id": .text(given.bundle.id.description),
            ])
            return CommandOutput(text: "\(facts)\n")
        }
        return CommandOutput(
            text: """
                host \(given.issuer.identity?.description ?? "?") joined \(given.bundle.trustDomain) (\(given.bundle.id))

                """)
    }

    /// Installs a new issuer certificate of this host's domain. The node and workloads keep running.
    private func installRenewedIssuerCertificate(
        grant given: IssuerCertificateGrant, secret: SecretBytes, paths: MeshPaths
    ) throws(CommandError) -> CommandOutput {
        let current = try StoredTrustState(paths)?.bundle
        let bundle = current.map { $0.sequence > given.bundle.sequence ? $0 : given.bundle } ?? given.bundle
        guard bundle.signingRoot(of: given.issuer) != nil else {
            throw CommandError(
                "cannot install \(grant): it is signed by a root certificate that this host no longer trusts",
                fix: "create and sign a new request")
        }
        let root = given.issuer.issuerKeyID.hex
        // Peers may not have received the root certificate that signed the new certificate yet, so check that first (a dry run).
        // Run the check only if this host already trusts that root.
        let isKnown = current?.roots.contains { $0.signingKey.keyID == given.issuer.issuerKeyID } == true
        let instances = try Instance.allRunning(in: paths)
        // `since` is the oldest version of the trust bundle (the list of root certificates) that a peer may have. Unless a root
        // rotation has added a second founding root, accept any version, because older versions may contain the root too.
        let since = current.map { $0.roster.founding.count > 1 ? $0.sequence : 0 } ?? 0
        if isKnown,
            let answer = try rehearsal.reportIfDryRunOrRejected(
                "install", .issuer(root, bundle: since), instances)
        {
            return answer
        }
        if let answer = try bundleInstallPreflightReport(for: bundle, instances: instances) { return answer }
        let given = IssuerCertificateGrant(
            bundle: bundle, discoveryKey: given.discoveryKey, issuer: given.issuer)
        try TrustFilesLock.withLock(paths) { () throws(CommandError) in
            try TrustDomainMigration.installTrustGrant(given, issuerKey: secret, paths)
        }
        return try rehearsal.renewCertificatesAndReport(
            instances, stage: "install",
            summary:
                "renewed this host's issuer certificate for \(bundle.trustDomain), signed by the root key \(root)",
            bundle)
    }

    private func installTrustBundle(_ bundle: TrustBundle, _ paths: MeshPaths) throws(CommandError)
        -> CommandOutput
    {
        guard let current = try StoredTrustState(paths), current.bundle.id == bundle.id else {
            throw CommandError(
                "\(grant) is a bundle of another trust domain",
                fix: "join that domain with mesh trust request")
        }
        guard bundle.sequence > current.bundle.sequence else {
            throw CommandError(
                "the trust bundle is not newer than the installed one: "
                    + "\(grant) is bundle number \(bundle.sequence), but this host already has number "
                    + "\(current.bundle.sequence)",
                fix: "install the latest bundle")
        }
        guard let issuer = current.issuer,
            bundle.signingRoot(of: issuer) != nil
        else {
            throw CommandError(
                "the new trust bundle would invalidate this host's certificates: "
                    + "the issuer of this host is signed by a root that is not in \(grant)",
                fix: "renew the issuer first: mesh trust request, sign and install")
        }
        let instances = try Instance.allRunning(in: paths)
        if let answer = try bundleInstallPreflightReport(for: bundle, instances: instances) { return answer }
        let left = try signPolicyAndOrdersAgain(under: bundle, paths: paths)
        try TrustFilesLock.withLock(paths) { () throws(CommandError) in
            try KeyFiles.writeAtomically(paths.trustBundleFile, bundle.encoded)
        }
        var answer = try rehearsal.renewCertificatesAndReport(
            instances, stage: "install",
            summary: "installed revision \(bundle.sequence) of the domain's trusted root keys", bundle)
        answer.warning += left
        return answer
    }

    /// Signs the policy and the deployments again if their signatures depend on a root certificate that was removed. This works
    /// only if one of the remaining roots certifies this host's keys.
    ///
    /// - Returns: a note about the workloads whose deployments this host couldn't sign again.
    private func signPolicyAndOrdersAgain(under bundle: TrustBundle, paths: MeshPaths) throws(CommandError)
        -> String
    {
        func isEnding(_ certificate: Certificate) -> Bool {
            bundle.signingRoot(of: certificate) == nil
        }
        do {
            if let key = try? PolicyKey.loadInstalled(paths), !isEnding(key.certificate) {
                try OrderAndPolicyResigner.signPolicyAgainIfKeyIsEnding(paths, where: isEnding)
            }
            let left = try OrderAndPolicyResigner.signDeploymentOrdersAgain(paths, where: isEnding)
            guard !left.isEmpty else { return "" }
            return Table.sanitized(
                "mesh: \(left.joined(separator: ", ")) depended on a root that was removed: apply it "
                    + "again before any host restarts"
            )
                + "\n"
        } catch let failure as CommandError {
            throw failure
        } catch {
            throw CommandError(
                "cannot re-sign the deployed workloads for the new trust bundle: \(error)", fix: "try again")
        }
    }

    private func bundleInstallPreflightReport(for bundle: TrustBundle, instances: [Instance])
        throws(CommandError)
        -> CommandOutput?
    {
        if try StoredTrustState(rehearsal.paths)?.bundle.roster.founding != bundle.roster.founding {
            try TrustRotate.requireNoLinks(of: bundle.id, rehearsal.paths)
        }
        return try rehearsal.reportIfDryRunOrRejected(
            "install", .roots(bundle.roots.map { $0.signingKey.keyID.hex }), instances)
    }

    /// Returns the private key of the pending certificate request, or the issuer's existing key for a renewal.
    private func readCertificateRequestKey(_ paths: MeshPaths) throws(CommandError) -> SecretBytes {
        for file in [paths.requestedKeyFile, paths.issuerKeyFile] where FileStatus(file) != nil {
            return try KeyFiles.readKey(file)
        }
        throw CommandError(
            "this host has made no request for a certificate", fix: "run mesh trust request first")
    }
}
