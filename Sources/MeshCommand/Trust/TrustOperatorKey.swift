import ArgumentParser
import HostClient
import HostSupport
import Identity
import Primitives
import Workloads

struct TrustOperatorKey: Command {
    static let configuration = CommandConfiguration(
        commandName: "operator-key",
        abstract: "Make this host's operator's key, which signs orders for other hosts.",
        discussion: """
            A host that has the domain's root makes one by itself, at the first mesh apply. Another one writes a \
            request; where the root is, mesh trust sign --operator takes it, with the names that the key may place; and \
            --install takes the result. The key itself never leaves this host.

            Exit codes: 0 done; 1 failed.
            """)

    @Option(help: "Install the certificate that the root's holder signed.") var install: String?
    @Option(
        name: .customLong("for"),
        help: "Where the root is here: only these workloads, such as shop/*. May be repeated.")
    var names: [String] = []
    @Option(help: "The request to write.") var out = "mesh-operator-key.request"
    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let paths = options.directories.paths
        guard let files = try TrustFiles(paths) else {
            throw CommandError(
                "there is no trust domain in \(paths.trustDirectory) yet",
                fix: "see mesh invite and mesh join")
        }
        let key = try OperatorKey.pair(paths)
        if let install {
            let bytes = try FileContent.read(install, atMost: Limits.certificateBytesMaximum + 1)
            guard let certificate = try? Certificate(canonical: bytes) else {
                throw CommandError(
                    "\(install) isn't a certificate", fix: "make it by mesh trust sign --operator")
            }
            let revoked = HeldPolicy.revokedKeyIDs(paths)
            if let objection = OperatorKey.objection(certificate, key.publicKey, files.bundle, revoked) {
                throw CommandError("\(install) can't be taken: \(objection)", fix: "ask and sign again")
            }
            try KeyFiles.replace(paths.placementCertificateFile, certificate.encoded)
            return said(certificate)
        }
        guard files.hasRootKey else {
            try KeyFiles.create(out, KeyFiles.request(.placement, key, files.bundle, paths))
            let keyID = key.publicKey.keyID.hex
            return options.json
                ? CommandOutput(text: "\(JSON.object(["request": .text(out), "key_id": .text(keyID)]))\n")
                : CommandOutput(
                    text: """
                        \(out) asks for the operator's key \(keyID)
                        Where the root is: mesh trust sign \(out) --operator --name 'shop/*' --root DIR
                        Then, here: mesh trust operator-key --install mesh-trust.grant

                        """)
        }
        let patterns = try names.map {
            try IdentityPattern(parsing: $0, namespace: "default", trustDomain: files.bundle.trustDomain)
        }
        let root = SigningKeyPair(seed: try KeyFiles.key(paths.rootKeyFile))
        let made = try OperatorKey.make(
            paths, files.bundle, by: root,
            for: patterns.isEmpty ? [.everything] : patterns, days: 365)
        return said(made.certificate)
    }

    private func said(_ certificate: Certificate) -> CommandOutput {
        let names = certificate.contents.names.map(\.description)
        let end = WallClock.rfc3339(Int(certificate.notAfter.seconds))
        return options.json
            ? CommandOutput(
                text:
                    "\(JSON.object(["may_place": .list(names.map { .text($0) }), "not_after": .text(end)]))\n"
            )
            : CommandOutput(text: "this host may place \(names.joined(separator: ", ")), until \(end)\n")
    }
}
