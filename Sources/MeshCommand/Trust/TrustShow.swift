import ArgumentParser
import HostClient
import HostSupport
import Identity
import Primitives
import Workloads

struct TrustShow: Command {
    static let configuration = CommandConfiguration(
        commandName: "show", abstract: "Show the trust domain: its name, id, roots, and this host's issuer.",
        discussion:
            """
            Exit codes: 0 success; 1 no trust domain yet (the first launch creates one), or it cannot be \
            read.
            """)

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        guard let files = try StoredTrustState(paths) else {
            return CommandOutput(
                text: options.json
                    ? "\(JSON.object(["trust_domain": .null]))\n"
                    : "There is no trust domain in \(paths.trustDirectory) yet; the first launch creates "
                        + "a local one.\n",
                exitCode: 1)
        }
        return CommandOutput(
            text: options.json ? "\(TrustShow.formatAsJSON(files))\n" : TrustShow.formatAsText(files))
    }

    private static func formatAsText(_ files: StoredTrustState) -> String {
        var facts = Table(["", ""])
        facts.addRow(["trust domain", files.bundle.trustDomain])
        facts.addRow(["id", files.bundle.id.description])
        facts.addRow(["bundle", "number \(files.bundle.sequence)"])
        let managers = files.bundle.roster.managers
        let isHere = files.hasRootKey || managers.contains { $0.hostKeyID == files.issuer?.signingKey.keyID }
        let kind = managers.isEmpty ? "a single-host domain" : "this host is a manager"
        facts.addRow(["root's key", isHere ? "on this disk: \(kind)" : "not on this host"])
        let stage = RotationStage(bundle: files.bundle, issuer: files.issuer)
        facts.addRow(["rotation", stage.explanation])
        for root in files.bundle.roots {
            let id = root.signingKey.keyID
            let host =
                files.bundle.roster.statements.first { $0.subject == id }.map { ", of \($0.host)" } ?? ""
            facts.addRow([
                "root",
                "\(id.hex) until \(WallTime.rfc3339(seconds: Int(root.notAfter.seconds)))\(host)"
                    + (files.bundle.roster.isRootRemoved(id) ? ", removed" : ""),
            ])
        }
        if let issuer = files.issuer {
            let names = issuer.names.map(\.description).joined(separator: ", ")
            facts.addRow([
                "issuer",
                "\(issuer.identity?.description ?? "?") for \(names) until "
                    + WallTime.rfc3339(seconds: Int(issuer.notAfter.seconds)),
            ])
            facts.addRow(["", "signed by \(issuer.issuerKeyID.hex)"])
        } else {
            facts.addRow(["issuer", "none that this user can read"])
        }
        // Drop the header, which is only a newline because the columns have no titles.
        return String(facts.text.dropFirst())
    }

    private static func formatAsJSON(_ files: StoredTrustState) -> JSON {
        func certificate(_ certificate: Certificate) -> JSON {
            .object([
                "identity": certificate.identity.map { .text($0.description) } ?? .null,
                "key_id": .text(certificate.signingKey.keyID.hex),
                "not_before": .text(WallTime.rfc3339(seconds: Int(certificate.notBefore.seconds))),
                "not_after": .text(WallTime.rfc3339(seconds: Int(certificate.notAfter.seconds))),
                "names": .list(certificate.names.map { .text($0.description) }),
                "issuer_key_id": .text(certificate.issuerKeyID.hex),
            ])
        }
        return .object([
            "trust_domain": .text(files.bundle.trustDomain), "id": .text(files.bundle.id.description),
            "sequence": .number("\(files.bundle.sequence)"),
            "rotation": .text(RotationStage(bundle: files.bundle, issuer: files.issuer).rawValue),
            "root_key_here": .bool(files.hasRootKey),
            "roots": .list(files.bundle.roots.map(certificate)),
            "issuer": files.issuer.map(certificate) ?? .null,
        ])
    }
}
