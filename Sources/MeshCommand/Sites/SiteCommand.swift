import AgentLogic
import ArgumentParser
import HostClient
import HostSupport
import Identity
import Primitives
import Sites
import Workloads

struct SiteCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "site", abstract: "List HTTPS sites, and renew their certificates.",
        subcommands: [SiteList.self, SiteRenew.self, SiteAuthority.self])
}

struct SiteList: Command {
    static let configuration = CommandConfiguration(
        commandName: "list",
        abstract: "List sites, with their workloads and certificate expiry dates.",
        discussion: "Exit codes: 0 success; 1 the runner did not respond.")

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        SiteList.makeOutput(
            for: try RunnerClient.connectOrStartIfWorkloadsExist(options.directories.value).map {
                try SiteStatusReport($0).rows
            } ?? [],
            json: options.json)
    }

    static func makeOutput(for rows: [SiteStatusReport.Row], json: Bool) -> CommandOutput {
        var table = Table(["SITE", "WORKLOAD", "CERTIFICATE", "ENDS", "STATE"])
        var members: [JSON] = []
        for row in rows {
            let issuer =
                switch row.route.site.tlsCertificateSource(forHostName: row.name) {
                case .none: "none"
                case .files: "files"
                case .own: "own"
                case .acme(let directory): String(directory.split(separator: "/").dropFirst().first ?? "")
                }
            let end = row.end.map(WallTime.rfc3339(seconds:))
            let problem = row.state.problem
            table.addRow([
                row.address, row.route.call.spelling, issuer, end.map { String($0.prefix(10)) } ?? "",
                row.state.displayName + (problem.map { ": \($0)" } ?? ""),
            ])
            func textOrNull(_ value: String?) -> JSON { value.map { .text($0) } ?? .null }
            members.append(
                .object([
                    "address": .text(row.address), "name": .text(row.name),
                    "workload": .text(row.route.workload.description),
                    "port": .number(Int(row.route.call.port ?? 0)), "certificate": .text(issuer),
                    "ends": textOrNull(end),
                    "obtained_by": textOrNull(row.host), "state": .text(row.state.displayName),
                    "error": textOrNull(problem?.what), "fix": textOrNull(problem?.fix),
                ]))
        }
        if json { return CommandOutput(text: "\(JSON.object(["sites": .list(members)]))\n") }
        return CommandOutput(
            text: rows.isEmpty
                ? "no workload that this host may run has a site; see docs/guides/https.md\n" : table.text)
    }
}

struct SiteRenew: Command {
    static let configuration = CommandConfiguration(
        commandName: "renew",
        abstract: "Retry failed certificate orders, or renew the certificates of the given names.",
        discussion: """
            mesh renews certificates automatically. Certificate authorities apply rate limits per name.

            Exit codes: 0 all certificates are available; 1 a certificate is missing.
            """)

    @Argument(help: "Names that get a new key and certificate, even if their current ones are valid.")
    var names: [String] = []

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        var report = try SiteStatusReport(try RunnerClient.connectOrStart(options.directories.value))
        guard AuthenticatedHost.localHost(options.directories.paths)?.mayRunEverything ?? true else {
            throw CertificateRenewalScheduler.withoutKeys
        }
        let plan = report.plan
        let wanted = names.map { $0.lowercased() }
        if let name = wanted.first(where: { ACMECertificateOrder($0, in: plan) == nil }) {
            throw CommandError(
                "no site has a certificate for \(name) from an ACME authority", fix: "see mesh site list")
        }
        let isChosen = { (row: SiteStatusReport.Row) in
            wanted.isEmpty ? ACMECertificateOrder(row.name, in: plan) != nil : wanted.contains(row.name)
        }
        try report.requestCertificates(report.rows.filter(isChosen), isForced: !wanted.isEmpty)
        let rows = try report.waitUntilSettled(
            graceMilliseconds: 0, timeoutMilliseconds: 300_000, for: isChosen)
        var answer = SiteList.makeOutput(for: rows, json: options.json)
        answer.exitCode = rows.allSatisfy { $0.state == .served } ? 0 : 1
        return answer
    }
}

struct SiteAuthority: Command {
    static let configuration = CommandConfiguration(
        commandName: "authority",
        abstract: "Print the domain's CA certificate, which browsers must trust for private names.",
        discussion: "Exit codes: 0 success; 1 the domain has no CA, or this host cannot replace it.")

    @Flag(help: "Create a new CA first, for example after losing a host that had its key.") var replace =
        false

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let directories = options.directories
        let store = try SiteCredentialStore(directories.paths)
        guard let root = store[.authority] else {
            throw CommandError(
                "the domain has no certificate authority of its own yet",
                fix: "apply a site with authority: own first")
        }
        if replace {
            guard !root.key.isEmpty else { throw CertificateRenewalScheduler.withoutKeys }
            try store.addLocalRecords([try PrivateSiteAuthority.makeRoot(replacing: root, directories.paths)])
        }
        let certificate = (store[.authority] ?? root).certificate
        return CommandOutput(
            text: options.json ? "\(JSON.object(["certificate": .text(certificate)]))\n" : certificate)
    }
}
