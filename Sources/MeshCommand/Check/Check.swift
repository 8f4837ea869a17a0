import ArgumentParser
import Deployments
import HostClient
import HostSupport
import Sites
import Volumes

struct Check: Command {
    static let configuration = CommandConfiguration(
        commandName: "check",
        abstract:
            "Test this host and its running workloads, and print a fix for each problem.",
        discussion: """
            A line begins with ok, note (a limitation) or bad.
            Exit codes: 0 nothing is bad; 1 something is.
            """)

    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let paths = options.directories.paths
        var findings = NamespaceChecks.findings(NamespaceProbe.run())
        findings += HostChecks.findings()
        findings += UserChecks.findings()
        if let limits = HostLimits.survey() { findings.append(limits.finding) }
        findings += DirectoryChecks.findings(paths)
        findings += ReachChecks.findings(paths)
        findings += ClockChecks.findings(paths)
        findings += OperatingHosts.findings(paths)
        findings += SealChecks.findings(paths)
        findings += InstanceChecks.findings(paths)
        findings += VolumeChecks.findings(paths)
        findings += FrozenOrders.findings(paths)
        findings += IgnoredSettings.findings(paths)
        findings += ReservedNamespace.findings(paths)
        findings += SiteReport.findings(paths)
        findings += PolicyChecks.findings(paths)
        findings += StoredAlerts.findings(paths)
        let exitCode: Int32 = findings.contains { $0.state == .bad } ? 1 : 0
        if options.json {
            let list = JSON.list(findings.map(\.json))
            return CommandOutput(text: "\(JSON.object(["findings": list]))\n", exitCode: exitCode)
        }
        return CommandOutput(text: Check.text(findings), exitCode: exitCode)
    }

    private static func text(_ findings: [Finding]) -> String {
        var table = Table(["", "", ""])
        for finding in findings {
            let fix = finding.fix.isEmpty ? "" : "; \(finding.fix)"
            table.add([finding.state.rawValue, finding.subject, finding.text + fix])
        }
        // The table has no titles, so its header is just a newline.
        return String(table.text.dropFirst())
    }
}
