// Shows how each line of a file will be handled, before anything runs.

import AgentLogic
import Applications
import ArgumentParser
import ConfigFiles
import Deployments
import HostClient
import HostSupport
import Identity
import Orders
import Planning
import Primitives
import Volumes
import Workloads

struct Plan: ProjectCommand {
    static let configuration = CommandConfiguration(
        commandName: "plan",
        abstract: "Show how each line of a compose file or manifest is handled, without running it.",
        discussion: """
            Each line works as written, works differently, has no effect, or is refused with a suggested \
            alternative. The resulting workloads are then listed with their callees. The default is the \
            compose file in the current directory. For other file types, only lines that can't run as \
            written are listed.

            Text output hides values decrypted by sops; --json includes them, and all variables. Commands \
            that provide secrets are not run.

            Exit codes: 0 the files can be applied; 2 a line is refused, or a file is invalid.
            """)

    @Argument(
        help: "Compose files of one project, or any other files that mesh apply accepts.", completion: .file()
    )
    var files: [String] = []

    @OptionGroup var compose: ComposeOptions
    @OptionGroup var domain: DomainOption
    @OptionGroup var options: ReportOptions

    var request: ParsedProjectCommand {
        var request = ParsedProjectCommand(.plan, files: files, compose, options)
        request.givenTrustDomain = domain.given
        return request
    }
}

enum PlanReport {
    static func makeOutput(for project: ParsedProjectFiles) throws -> CommandOutput {
        var applied: ApplyInputFiles = project.files
        try applied.classifyMounts(project.paths)
        applied.recordIneffectiveSettings(
            isInDomain: DomainHosts.isEligibleForDomainScheduling(project.paths), paths: project.paths)
        let refusals = (applied.compose?.refusals ?? []) + (applied.manifests?.refusals ?? [])
        let problems = PlanReport.problems(applied)
        let exitCode: Int32 = refusals.isEmpty && problems.isEmpty ? 0 : 2
        if project.request.isJSON {
            return CommandOutput(text: "\(PlanReport.json(applied))\n", exitCode: exitCode)
        }
        var text = PlanReport.text(applied)
        guard problems.isEmpty else {
            return CommandOutput(
                text: SecretCommandExecutor.masked(text) + "\n"
                    + problems.map { Table.sanitized("\($0.file ?? ""): refused: \($0.error)") + "\n" }
                    .joined(),
                exitCode: exitCode)
        }
        let places = try PlacementSettingsResolver.fillInPlacementSettings(
            of: applied.workloads, restrictedTo: nil
        ).map(\.spec)
        let exclusive = places.filter {
            $0.needsHome && !($0.placement.data.takesOver && !$0.volumes.isEmpty)
        }.map(\.workload.description)
        if !exclusive.isEmpty, DomainHosts.isEligibleForDomainScheduling(project.paths) {
            text +=
                Table.sanitized(
                    "\nnote: \(exclusive.joined(separator: ", ")) must never run twice, and so stays on one host; only mesh hosts drain"
                        + " moves it") + "\n"
        }
        let limits =
            HostResourceLimitSupport.unenforcedLimitNotes(for: applied.workloads.map(\.configuration))
            + TakeoverReport.takeoverNotesForPlan(for: places, project.paths) + applied.warnings
            + PoolCallWarnings.warnings(for: applied.workloads.map(\.configuration), project.paths)
        if !limits.isEmpty { text += "\n" + limits.map { Table.sanitized($0) + "\n" }.joined() }
        return CommandOutput(text: SecretCommandExecutor.masked(text), exitCode: exitCode)
    }

    /// Returns problems for workloads in mesh's reserved namespace, for binds with `sync`, and for workloads whose schedule can't
    /// be evaluated on this host.
    static func problems(_ applied: ApplyInputFiles) -> [ConfigurationProblem] {
        ReservedNamespaceChecks.namespaceViolations(in: applied.workloads)
            + applied.workloads.compactMap { workload in
                SyncPlanner.bindMountError(of: workload.spec).map {
                    ConfigurationProblem(file: workload.spec.source, line: 1, $0)
                }
            }
            + applied.workloads.compactMap { workload in
                ScheduleValidation.timeZoneError(of: workload.configuration).map {
                    ConfigurationProblem(
                        file: workload.spec.source, line: 1,
                        ConfigurationError("\(workload.configuration.workload): \($0.what)", fix: $0.fix))
                }
            }
    }

    // MARK: Text output

    static func text(_ applied: ApplyInputFiles) -> String {
        var parts: [String] = []
        if let project = applied.compose {
            parts.append(findingsText(project.plan.findings + project.missing))
            let offers = (project.plan.project.missing + project.plan.offers).map {
                "\($0.file ?? ""):\($0.line): note: \($0.error)"
            }
            if !offers.isEmpty { parts.append(offers.map { Table.sanitized($0) + "\n" }.joined()) }
        }
        if let manifests = applied.manifests { parts.append(findingsText(manifests.findings)) }
        let notes = applied.workloads.flatMap { workload in
            workload.notes.map { "\($0.file ?? workload.spec.source):\($0.line): note: \($0.error)" }
        }
        if !notes.isEmpty { parts.append(notes.map { Table.sanitized($0) + "\n" }.joined()) }
        if !applied.workloads.isEmpty { parts.append(workloadsTable(applied)) }
        if !applied.mounts.all.isEmpty {
            parts.append(applied.mounts.mountRolesTable(dataSettings: applied.dataSettings))
        }
        if let shared = applied.compose?.networks.report, !shared.isEmpty { parts.append(shared) }
        if let caddyfile = applied.compose?.plan.caddyfile, !caddyfile.isEmpty {
            parts.append(
                "To replace Traefik, add a service on the same networks, with the image caddy and this "
                    + "Caddyfile:\n\n"
                    + caddyfile)
        }
        if let caddyfile = applied.manifests?.plan.caddyfile, !caddyfile.isEmpty {
            parts.append(
                "To replace the Ingress, add a Deployment with the image caddy and this Caddyfile:\n\n"
                    + caddyfile
            )
        }
        return parts.joined(separator: "\n")
    }

    /// Formats the findings as one table per file, followed by a summary.
    private static func findingsText(_ findings: [ComposeFinding]) -> String {
        var files: [String] = []
        for file in findings.map(\.file) where !files.contains(file) { files.append(file) }
        var text = ""
        for file in files {
            var table = Table([">LINE", "KEY", "WHAT BECOMES OF IT"])
            let own = findings.filter { $0.file == file && shouldShowFinding($0) }
            for finding in own.sorted(by: { $0.line < $1.line }) {
                table.addRow(["\(finding.line)", finding.key, handlingDescription(finding.fate)])
            }
            text += (files.count > 1 ? Table.sanitized(file) + "\n" : "") + table.text + "\n"
        }
        let counts = [
            ("keys supported as written", 0), ("with differences", 1), ("without effect", 2), ("refused", 3),
        ].map {
            name, rank in
            "\(findings.count { shouldShowFinding($0) && self.summaryCountIndex(for: $0.fate) == rank }) \(name)"
        }
        return text + counts.joined(separator: ", ") + "\n"
    }

    /// Returns whether a finding is shown. A key that is applied as written is omitted if it is nested deeper than
    /// `services.NAME.KEY`, or deeper than the top level outside `services`.
    private static func shouldShowFinding(_ finding: ComposeFinding) -> Bool {
        let depth = finding.key.split(separator: ".").count
        return finding.fate != .asWritten || depth <= (finding.key.hasPrefix("services.") ? 3 : 1)
    }

    private static func summaryCountIndex(for fate: ComposeKey.Handling) -> Int {
        switch fate {
        case .asWritten: 0
        case .otherwise: 1
        case .withoutEffect, .ignored: 2
        case .refused: 3
        }
    }

    private static func handlingDescription(_ fate: ComposeKey.Handling) -> String {
        switch fate {
        case .asWritten: "as written"
        case .otherwise(let how): "otherwise: \(how)"
        case .withoutEffect(let why): "without effect: \(why.text)"
        case .ignored(let what, let fix): "without effect: \(what); \(fix)"
        case .refused(let what, let fix): "refused: \(what); \(fix)"
        }
    }

    private static func workloadsTable(_ applied: ApplyInputFiles) -> String {
        var table = Table(["WORKLOAD", "CALLS", "OUTSIDE", "PUBLISHED"])
        for workload in applied.workloads {
            let configuration = workload.configuration
            let calls = configuration.calls.map {
                $0.target.text(relativeTo: configuration.workload.namespace)
            }
            table.addRow([
                configuration.workload.description, abbreviatedList(calls),
                abbreviatedList(configuration.egress.map(\.spelling)),
                abbreviatedList(configuration.publish.map(\.spelling)),
            ])
        }
        return table.text
    }

    private static func abbreviatedList(_ words: [String]) -> String {
        let most = 8
        guard !words.isEmpty else { return "-" }
        return words.prefix(most).joined(separator: " ")
            + (words.count > most ? " and \(words.count - most) more" : "")
    }

    // MARK: JSON output

    static func json(_ applied: ApplyInputFiles) -> JSON {
        let findings =
            (applied.compose?.plan.findings ?? []) + (applied.compose?.missing ?? [])
            + (applied.manifests?.findings ?? [])
        let notes =
            (applied.compose?.plan.project.missing ?? []) + (applied.compose?.plan.offers ?? [])
            + problems(applied).map { FileLineDiagnostic($0.line, $0.error, file: $0.file) } + applied.gaps
        return .object([
            "lines": .list(findings.map(findingJSON)),
            "notes": .list(
                notes.map {
                    .object([
                        "file": .text($0.file ?? ""), "line": .number($0.line), "what": .text($0.error.what),
                        "fix": .text($0.error.fix),
                    ])
                }),
            "workloads": .list(
                applied.workloads.map { workload in
                    .object([
                        "workload": .text(workload.configuration.workload.description),
                        "configuration": .text(ConfigYAMLWriter.configFileText(workload.configuration)),
                        "service": workload.compose.map { .text($0.service) } ?? .null,
                        "stopTimeoutMilliseconds": workload.compose?.stopTimeout.map {
                            .number(Int($0.milliseconds))
                        } ?? .null,
                        "ulimits": .list(workload.spec.preparation.limits.map(limitJSON)),
                        "calls": .list(workload.configuration.calls.map { .text($0.target.description) }),
                        "accepts": .list(workload.configuration.accepts.map { .text($0.from.description) }),
                        "egress": .list(workload.configuration.egress.map { .text($0.spelling) }),
                        "publish": .list(workload.configuration.publish.map { .text($0.spelling) }),
                    ])
                }),
            "mounts": applied.mounts.mountRolesJSON(dataSettings: applied.dataSettings),
            "caddyfile": .text(
                (applied.compose?.plan.caddyfile ?? "") + (applied.manifests?.plan.caddyfile ?? "")),
        ])
    }

    private static func limitJSON(_ limit: PreLaunchSetup.Limit) -> JSON {
        let ends: [JSON] = [limit.soft, limit.hard].map { $0 == .max ? .null : .number("\($0)") }
        return .object(["resource": .number(Int(limit.resource)), "soft": ends[0], "hard": ends[1]])
    }

    private static func findingJSON(_ finding: ComposeFinding) -> JSON {
        var what: JSON = .null
        var fix: JSON = .null
        switch finding.fate {
        case .asWritten: break
        case .otherwise(let how): what = .text(how)
        case .withoutEffect(let why): what = .text(why.text)
        case .ignored(let why, let instead), .refused(let why, let instead):
            what = .text(why)
            fix = .text(instead)
        }
        let names = ["as written", "otherwise", "without effect", "refused"]
        return .object([
            "file": .text(finding.file), "line": .number(finding.line), "key": .text(finding.key),
            "fate": .text(names[summaryCountIndex(for: finding.fate)]), "what": what, "fix": fix,
        ])
    }
}
