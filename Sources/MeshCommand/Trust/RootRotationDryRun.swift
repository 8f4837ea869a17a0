// Finds the connections that would be cut by a new trust bundle, or by a new root for the issuer. The input is each local
// instance's report on its own certificate and on those of its peers.

import HostClient
import HostSupport

struct RootRotationDryRun {
    enum RootRotation {
        /// Only the roots with these key ids will be trusted.
        case roots([String])
        /// New leaf certificates will chain to the root with this key id. The list of trusted roots contains that root in version
        /// `bundle` and in all later versions.
        case issuer(String, bundle: UInt64)
    }

    struct Problem: Equatable {
        let subject: String
        let text: String

        var json: JSON { .object(["subject": .text(subject), "problem": .text(text)]) }
    }

    let asked: Int
    let problems: [Problem]

    init(_ change: RootRotation, _ identities: [SidecarCertificateReport]) {
        asked = identities.count
        problems = identities.flatMap { identity -> [Problem] in
            let subject = "\(identity.instance.workload) (\(identity.instance.label))"
            switch identity.report {
            case .failure(let failure): return [Problem(subject: subject, text: failure.text)]
            case .success(let report):
                switch change {
                case .roots(let roots):
                    return RootRotationDryRun.problemsFromUntrustedRoots(
                        of: subject, report: report, trustedRoots: roots)
                case .issuer(let root, let bundle):
                    return RootRotationDryRun.problemsFromBundlesLackingRoot(
                        of: subject, report: report, root: root, firstBundle: bundle)
                }
            }
        }
    }

    private static func problemsFromUntrustedRoots(
        of subject: String, report: JSON, trustedRoots roots: [String]
    ) -> [Problem] {
        var problems: [Problem] = []
        func addProblemIfRootRemoved(_ root: String?, _ who: String) {
            guard let root, !roots.contains(root) else { return }
            problems.append(Problem(subject: subject, text: "\(who) depends on the root \(root)"))
        }
        let issuer = report["chain"].list.first { $0["kind"].text == "issuer" }
        addProblemIfRootRemoved(issuer?["issuer_key_id"].text, "its certificate")
        for peer in report["peers"].list {
            addProblemIfRootRemoved(
                peer["root_key_id"].text, "the certificate of its peer \(peer["identity"].text ?? "?")")
        }
        return problems
    }

    /// Returns problems for an instance, or any of its peers, whose trust bundle lacks the new root. Peers whose version doesn't
    /// report its bundle are skipped.
    private static func problemsFromBundlesLackingRoot(
        of subject: String, report: JSON, root: String, firstBundle bundle: UInt64
    ) -> [Problem] {
        var problems: [Problem] = []
        if !report["bundle_roots"].list.contains(.text(root)) {
            problems.append(
                Problem(
                    subject: subject,
                    text: "it has the trust bundle number \(report["bundle"].integer ?? 0), without \(root)"))
        }
        for peer in report["peers"].list {
            guard let number = peer["bundle"].integer, number < bundle else { continue }
            problems.append(
                Problem(
                    subject: subject,
                    text: "its peer \(peer["identity"].text ?? "?") has the trust bundle number \(number),"
                        + " without \(root)"))
        }
        return problems
    }

    /// Formats the result for users: one line per problem, or a line saying that there are none.
    func reportText(stage: String) -> String {
        guard !problems.isEmpty else {
            return "\(stage): no workload would be cut off; checked \(asked) instances on this host and "
                + "their peers\n"
        }
        return problems.map { Table.sanitized("would be cut: \($0.subject): \($0.text)") + "\n" }.joined()
    }
}
