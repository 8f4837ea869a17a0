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
            A grant of another domain joins it: a local domain that is here is moved aside, never deleted. \
            Workloads must have ended, since their identities were the old domain's; the node is ended and starts \
            again by itself. A grant, or a bundle, of the same domain is taken over while everything runs, and the \
            workloads renew at once; it is refused where it would cut one.
            Exit codes: 0 installed, or the rehearsal passes; 1 the file doesn't fit, workloads run, or it \
            would cut some.
            """)

    @Argument(help: "The grant, or the bundle.") var grant: String
    @OptionGroup var rehearsal: DryRunOptions

    var options: ReportOptions { rehearsal.report }

    func answer() throws -> CommandOutput {
        let paths = options.directories.paths
        let bytes = try FileContent.read(grant, atMost: Limits.trustGrantBytesMaximum + 1)
        if let bundle = try? TrustBundle(canonical: bytes) { return try install(bundle, paths) }
        let given: TrustGrant
        do { given = try TrustGrant(canonical: bytes) } catch {
            throw CommandError("\(grant) isn't a trust grant: \(error)", fix: "make it by mesh trust sign")
        }
        let secret = try requestedKey(paths)
        let key = SigningKeyPair(seed: secret)
        if let objection = given.objection(to: key.publicKey, at: KeyFiles.now()) {
            throw CommandError("\(grant) can't be installed: \(objection)", fix: "ask and sign again")
        }
        let current = try TrustFiles(paths)
        let isSameDomain = current?.bundle.id == given.bundle.id
        if !isSameDomain { try DomainChange.refuseWhileWorkloadsRun(paths) }
        if isSameDomain { return try renew(given, secret, paths) }
        DomainChange.endNode(paths)
        try DomainChange.moveAside(paths, current)
        try DomainChange.write(given, secret, paths)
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
    private func renew(
        _ given: TrustGrant, _ secret: SecretBytes, _ paths: MeshPaths
    ) throws(CommandError) -> CommandOutput {
        let current = try TrustFiles(paths)?.bundle
        let bundle = current.map { $0.sequence > given.bundle.sequence ? $0 : given.bundle } ?? given.bundle
        guard bundle.root(of: given.issuer) != nil else {
            throw CommandError(
                "the grant is by a root that has left this host's bundle", fix: "ask and sign again")
        }
        let root = given.issuer.issuerKeyID.hex
        // Peers that trust the current roots may have to learn of this root first.
        let isKnown = current?.roots.contains { $0.signingKey.keyID == given.issuer.issuerKeyID } == true
        let instances = try Instance.all(in: paths)
        // If the bundle has a single root, older bundles may contain it too.
        let since = current.map { $0.roster.founding.count > 1 ? $0.sequence : 0 } ?? 0
        if isKnown,
            let answer = try rehearsal.refusal("install", .issuer(root, bundle: since), instances)
        {
            return answer
        }
        if let answer = try refusal(of: bundle, instances) { return answer }
        let given = TrustGrant(bundle: bundle, discoveryKey: given.discoveryKey, issuer: given.issuer)
        try TrustLock.hold(paths) { () throws(CommandError) in try DomainChange.write(given, secret, paths) }
        return try rehearsal.renew(
            instances, "install", "the issuer of \(bundle.trustDomain) here is renewed, signed by \(root)",
            bundle)
    }

    private func install(_ bundle: TrustBundle, _ paths: MeshPaths) throws(CommandError) -> CommandOutput {
        guard let current = try TrustFiles(paths), current.bundle.id == bundle.id else {
            throw CommandError(
                "\(grant) is a bundle of another trust domain than this host's",
                fix: "join that domain by mesh trust request")
        }
        guard bundle.sequence > current.bundle.sequence else {
            throw CommandError(
                "\(grant) is the bundle number \(bundle.sequence), and \(current.bundle.sequence) is here",
                fix: "install the newest")
        }
        guard let issuer = current.issuer,
            bundle.root(of: issuer) != nil
        else {
            throw CommandError(
                "the issuer of this host is signed by a root that \(grant) doesn't hold",
                fix: "have the issuer renewed first: mesh trust request, sign and install")
        }
        let instances = try Instance.all(in: paths)
        if let answer = try refusal(of: bundle, instances) { return answer }
        let left = try signAgain(under: bundle, paths)
        try TrustLock.hold(paths) { () throws(CommandError) in
            try KeyFiles.replace(paths.trustBundleFile, bundle.encoded)
        }
        var answer = try rehearsal.renew(
            instances, "install", "the bundle number \(bundle.sequence) is in force", bundle)
        answer.warning += left
        return answer
    }

    /// Signs again whatever depends on a departing root, if this host's keys are certified by a root that stays.
    ///
    /// - Returns: a note about what can't be taken over here.
    private func signAgain(under bundle: TrustBundle, _ paths: MeshPaths) throws(CommandError) -> String {
        func isEnding(_ certificate: Certificate) -> Bool {
            bundle.root(of: certificate) == nil
        }
        do {
            if let key = try? PolicyKey.installed(paths), !isEnding(key.certificate) {
                try SignatureRenewal.signPolicyAgain(paths, where: isEnding)
            }
            let left = try SignatureRenewal.signAgain(paths, where: isEnding)
            guard !left.isEmpty else { return "" }
            return Table.visible(
                "mesh: \(left.joined(separator: ", ")) depended on a root that was removed: apply it again, before hosts start again"
            )
                + "\n"
        } catch let failure as CommandError {
            throw failure
        } catch { throw CommandError("orders can't be signed again: \(error)", fix: "try again") }
    }

    private func refusal(of bundle: TrustBundle, _ instances: [Instance]) throws(CommandError)
        -> CommandOutput?
    {
        try rehearsal.refusal("install", .roots(bundle.roots.map { $0.signingKey.keyID.hex }), instances)
    }

    /// The key that the request was made with; at a renewal, the issuer's own.
    private func requestedKey(_ paths: MeshPaths) throws(CommandError) -> SecretBytes {
        for file in [paths.requestedKeyFile, paths.issuerKeyFile] where FileStatus(file) != nil {
            return try KeyFiles.key(file)
        }
        throw CommandError("this host has made no request", fix: "run mesh trust request first")
    }
}
