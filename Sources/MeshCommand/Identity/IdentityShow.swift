import ArgumentParser
import HostClient
import HostSupport
import Workloads

struct IdentityShow: Command {
    static let configuration = CommandConfiguration(
        commandName: "show",
        abstract: "Show the certificates of running workloads: chain, keys, lifetime and executable.",
        discussion: """
            Prints one line per workload, or the details of one workload. USED is the elapsed share of the \
            leaf certificate's lifetime; renewal is due at 50 %, and overdue at 66 %. The executable's \
            digest is attested by the issuer if root's launcher started the program for another user, and is \
            otherwise self-reported (self).

            Exit codes: 0 success; 1 no such workload, or its sidecar did not respond.
            """)

    @Argument(help: "NAME, NAMESPACE/NAME or an instance ID (default: all).", completion: .workloads)
    var workload: String?

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let instances =
            try workload.map { try Instance.instances(matching: $0, in: paths) }
            ?? Instance.allRunning(in: paths)
        let identities = SidecarCertificateReport.fetch(instances)
        let failures = identities.compactMap { identity -> String? in
            guard case .failure(let failure) = identity.report else { return nil }
            return "mesh: \(identity.instance.workload) (\(identity.instance.label)) \(failure.text);"
                + " see \(identity.instance.directory)/\(MeshPaths.sidecarLogName)\n"
        }
        let known = identities.compactMap { identity in
            (try? identity.report.get()).map { (identity.instance, $0) }
        }
        let exitCode: Int32 = failures.isEmpty ? 0 : 1
        if options.json {
            let list = JSON.list(known.map(\.1))
            return CommandOutput(
                text: "\(JSON.object(["identities": list]))\n", exitCode: exitCode, warning: failures.joined()
            )
        }
        let text =
            workload == nil
            ? IdentityShow.certificateSummaryTable(known)
            : known.map { IdentityShow.detailsText($1) }.joined(separator: "\n")
        return CommandOutput(text: text, exitCode: exitCode, warning: failures.joined())
    }

    private static func certificateSummaryTable(_ known: [(Instance, JSON)]) -> String {
        guard !known.isEmpty else { return "No workloads are running.\n" }
        var table = Table(["WORKLOAD", "INSTANCE", ">USED", "RENEWAL", "VALID UNTIL", "ATTESTED"])
        for (instance, report) in known {
            let leaf = report["chain"].list.first ?? .null
            let isOverdue = report["renewal_overdue"].bool == true
            table.addRow([
                instance.workload, instance.label, "\(leaf["life_used_percent"].integer ?? 0)%",
                isOverdue ? "overdue" : report["next_renewal"].text ?? "-",
                report["valid_until"].text ?? "-", report["executable"]["attested"].text ?? "-",
            ])
        }
        return table.text
    }

    private static func detailsText(_ report: JSON) -> String {
        var facts = Table(["", ""])
        func addRow(_ name: String, _ value: String?) { if let value { facts.addRow([name, value]) } }
        addRow("identity", report["identity"].text)
        addRow("instance", report["instance"].text)
        addRow(
            "trust domain",
            "\(report["trust_domain"].text ?? "?"), bundle number \(report["bundle"].integer ?? 0)")
        for certificate in report["chain"].list {
            let name = certificate["kind"].text ?? "?"
            addRow(
                name,
                "key \(certificate["key_id"].text ?? "?"), signed by \(certificate["issuer_key_id"].text ?? "?")"
            )
            addRow(
                "",
                "\(certificate["not_before"].text ?? "?") to \(certificate["not_after"].text ?? "?") "
                    + (certificate["life_used_percent"].integer.map { "\($0) % used" } ?? "")
                    + (certificate["overdue"].bool == true ? ", overdue" : ""))
            addRow("", certificate["static_key"].text.map { "static key \($0)" })
        }
        addRow("next renewal", report["next_renewal"].text)
        addRow("", report["renewal_problem"].text.map { "the last renewal failed: \($0)" })
        for old in report["replaced_keys"].list {
            addRow("previous key", "\(old["static_key"].text ?? "?") until \(old["not_after"].text ?? "?")")
        }
        let executable = report["executable"]
        addRow(
            "executable",
            executable["sha256"].text.map { "sha256 \($0), attested: \(executable["attested"].text ?? "?")" })
        addRow(
            "interpreter",
            executable["interpreter"].text.map {
                "\($0), sha256 \(executable["interpreter_sha256"].text ?? "not known")"
            })
        // Drop the header, which is only a newline because the columns have no titles.
        return String(facts.text.dropFirst())
    }
}
