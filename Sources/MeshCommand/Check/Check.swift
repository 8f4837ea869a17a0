import AgentLogic
import ArgumentParser
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Inspection
import Sites
import Volumes

struct Check: Command {
    static let configuration = CommandConfiguration(
        commandName: "check",
        abstract: "Check this host and its domain, suggest fixes, and show the impact of losing each host.",
        discussion: """
            Each line starts with ok, note (a limitation) or bad. In a terminal, problems come first, and ok \
            lines are only counted unless they are about data.
            Exit codes: 0 no check is bad; 1 at least one check is bad.
            """)

    @Flag(help: "Show all lines, even in a terminal.") var all = false
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        if let issuer = try? StoredTrustState(paths)?.issuer, issuer.isGuest {
            return output(GuestChecks.runAllChecks(issuer: issuer, paths), forecast: [])
        }
        var findings = NamespaceChecks.findings(NamespaceProbe.run())
        findings += HostChecks.findings()
        findings += SubordinateIDChecks.findings()
        if let limits = HostResourceLimitSupport.probe() { findings.append(limits.finding) }
        findings += DirectoryChecks.findings(paths)
        findings += ReachabilityChecks.findings(paths)
        findings += ClosedPortCheck.findClosedPorts(of: nil, paths)
        findings += ClockSkewChecks.findings(paths)
        findings += OperatorRoleDiagnostics.findings(paths)
        findings += GuestTokenChecks.checkAllGuestTokens(paths)
        findings += UnencryptedOrderChecks.findings(paths)
        findings += RunningInstanceChecks.findings(paths) + RunningInstanceChecks.addressClashes(paths)
        findings += VolumeChecks.findings(paths)
        findings += ProjectFileChecks.findings(paths)
        findings += LegacyEmbeddedFileRepair.findingsForUnpinnedWorkloads(paths)
        findings += DataProtectionChecks.findingsForMeshCheck(paths)
        findings += ReservedNamespaceChecks.findings(paths)
        findings += SiteStatusReport.findings(paths)
        findings += PolicyChecks.findings(paths) + PoolChecks.findings(paths)
        findings += StoredAlerts.findings(paths)
        findings += DomainDiagnostics.findings(paths)
        var forecast: [HostLossReport.ServiceImpactRow] = []
        do {
            var report = try HostLossReport(paths)
            let (found, unchecked) = WritableLayerData.findOnHosts(paths)
            findings += unchecked.map {
                .note(
                    "own files", WritableLayerData.unresponsiveHostWarning(for: $0),
                    fix: "run mesh check on \($0)")
            }
            for (host, files) in found {
                findings.append(.note("own files", files.dataLossWarning(onHost: host), fix: files.advice))
                report.addContainerDataLossWarning(
                    directory: files.directory, workload: files.workload, lostHost: host, fix: files.advice)
            }
            forecast = report.rows
        } catch {
            findings.append(.error("forecast", CommandError(error).what, fix: CommandError(error).fix))
        }
        return output(findings + forecast.map(\.finding), forecast: forecast)
    }

    private func output(_ findings: [CheckFinding], forecast: [HostLossReport.ServiceImpactRow])
        -> CommandOutput
    {
        let exitCode: Int32 = findings.contains { $0.state == .bad } ? 1 : 0
        if options.json {
            let facts = JSON.object([
                "findings": .list(findings.map(\.json)), "forecast": .list(forecast.map(\.json)),
            ])
            return CommandOutput(text: "\(facts)\n", exitCode: exitCode)
        }
        guard !all, isatty(STDOUT_FILENO) == 1 else {
            return CommandOutput(text: Check.tableText(findings), exitCode: exitCode)
        }
        // The forecast says what the loss of a host would do to each service. Show its `ok` rows only for services with volumes,
        // because other services simply restart on another host.
        let costs: [CheckFinding] = forecast.filter { $0.state == .ok && $0.line.group != nil }.map(\.finding)
        let shown: [CheckFinding] =
            findings.filter { $0.state == .bad } + findings.filter { $0.state == .note } + costs
        let rest = CheckFinding.ok("the rest", "\(findings.count - shown.count) more lines: mesh check --all")
        return CommandOutput(text: Check.tableText(shown + [rest]), exitCode: exitCode)
    }

    private static func tableText(_ findings: [CheckFinding]) -> String {
        var table = Table(["", "", ""])
        for finding in findings {
            let fix = finding.fix.isEmpty ? "" : "; \(finding.fix)"
            table.addRow([finding.state.rawValue, finding.subject, finding.text + fix])
        }
        // Drop the header, which is only a newline because the columns have no titles.
        return String(table.text.dropFirst())
    }
}
