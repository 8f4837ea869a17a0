import ArgumentParser
import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import Workloads

struct TrustOperatorKey: Command {
    static let configuration = CommandConfiguration(
        commandName: "operator-key",
        abstract: "Create this host's operator key, which signs deployment orders for other hosts.",
        discussion: """
            A host that has the domain's root creates the key automatically at the first mesh apply. On \
            other hosts, this command writes a request. Sign it on the machine that has the root, using mesh \
            trust sign --operator and the names that the key may deploy. Then install the result with \
            --install. The private key never leaves this host.

            Exit codes: 0 success; 1 failed.
            """)

    @Option(help: "Install the certificate that the root's holder signed.") var install: String?
    @Option(
        name: .customLong("for"),
        help: "If this host has the root: limit the key to these workloads, such as shop/*. May be repeated.")
    var names: [String] = []
    @Option(help: "The request file to write.") var out = "mesh-operator-key.request"
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        guard let files = try StoredTrustState(paths) else {
            throw CommandError(
                "there is no trust domain in \(paths.trustDirectory) yet",
                fix: "see mesh invite and mesh join")
        }
        let key = try OperatorKey.loadOrCreateKeyPair(paths)
        if let install {
            let bytes = try FileContent.read(install, atMost: Limits.certificateBytesMaximum + 1)
            guard let certificate = try? Certificate(canonical: bytes) else {
                throw CommandError(
                    "\(install) isn't a certificate", fix: "create it with mesh trust sign --operator")
            }
            let revoked = StoredPolicyReader.revokedKeyIDs(paths)
            if let objection = OperatorKey.invalidityReason(certificate, key.publicKey, files.bundle, revoked)
            {
                throw CommandError(
                    "cannot install \(install): \(objection)", fix: "create and sign a new request")
            }
            try KeyFiles.writeAtomically(paths.placementCertificateFile, certificate.encoded)
            return makeSuccessOutput(for: certificate)
        }
        guard files.hasRootKey else {
            try KeyFiles.create(out, KeyFiles.certificateRequest(.placement, key, files.bundle, paths))
            let keyID = key.publicKey.keyID.hex
            return options.json
                ? CommandOutput(text: "\(JSON.object(["request": .text(out), "key_id": .text(keyID)]))\n")
                : CommandOutput(
                    text: """
                        Wrote \(out), a signing request for the operator key \(keyID)
                        On the machine with the root: mesh trust sign \(out) --operator --name 'shop/*' \
                        --root DIR
                        Then, here: mesh trust operator-key --install mesh-trust.grant

                        """)
        }
        let patterns = try names.map {
            try IdentityPattern(parsing: $0, namespace: "default", trustDomain: files.bundle.trustDomain)
        }
        let root = SigningKeyPair(seed: try KeyFiles.readKey(paths.rootKeyFile))
        let made = try OperatorKey.create(
            paths, files.bundle, by: root,
            for: patterns.isEmpty ? [.everything] : patterns, days: 365)
        return makeSuccessOutput(for: made.certificate)
    }

    private func makeSuccessOutput(for certificate: Certificate) -> CommandOutput {
        let names = certificate.contents.names.map(\.description)
        let end = WallTime.rfc3339(seconds: Int(certificate.notAfter.seconds))
        return options.json
            ? CommandOutput(
                text:
                    "\(JSON.object(["may_place": .list(names.map { .text($0) }), "not_after": .text(end)]))\n"
            )
            : CommandOutput(text: "this host may now deploy \(names.joined(separator: ", ")), until \(end)\n")
    }
}
