// Converts a compose project to workloads, and reports how each of its keys is handled.

import Primitives
import Workloads

package struct ComposePlan {
    package let project: ComposeProject
    /// The namespace of all of the workloads.
    package let namespace: String
    /// The workloads of the enabled services that weren't rejected.
    package internal(set) var workloads: [ComposeWorkload] = []
    /// The findings about the project's keys, sorted by file and line. A few findings that involve several services may follow at
    /// the end.
    package internal(set) var findings: [ComposeFinding] = []
    /// Suggestions for the user that require no action.
    package private(set) var offers: [FileLineDiagnostic] = []
    /// A Caddyfile equivalent to the project's Traefik labels. Empty if there are none, or if the project's own Traefik reads
    /// them through the Docker API.
    package private(set) var caddyfile = ""

    package init(
        _ project: ComposeProject, _ readerContext: ComposeProject.LoadingInputs,
        host: ComposeConversionContext
    ) {
        self.project = project
        namespace = project.identity.namespace
        var inspection = ComposeKeyInspector()
        let root = project.root
        inspection.inspectEntries(root.entries, allowedKeys: ComposeKey.file, at: "", skipping: ["services"])
        let services = root["services"]?.entries ?? []
        if services.isEmpty {
            inspection.addFinding(
                .init(key: "services", line: root.line, value: root), "services",
                ComposePlan.missingServicesError(root))
        }
        let names = ComposeServiceNames(project, namespace: namespace)
        let host = host.excludingFromFreePorts(ComposeServiceParser.explicitHostPorts(of: project))
        var proxy = TraefikLabels()
        let openMiddlewares = TraefikLabels.middlewaresNotRestrictingAccess(of: services)
        var matchedExceptions: Set<String> = []
        for entry in services {
            let location = "services.\(entry.key)"
            guard project.isEnabled(entry) else {
                let profiles = entry.value["profiles"]?.items.compactMap(\.text).joined(separator: ", ") ?? ""
                inspection.addFinding(
                    entry, location, .otherwise("skipped, because its profiles aren't enabled: \(profiles)"))
                continue
            }
            guard let workload = names.workloads[entry.key] else {
                inspection.addFinding(
                    entry, location,
                    .refused(
                        "another service is also named \(ProgramName.sanitized(entry.key))",
                        fix: "rename one of them"))
                continue
            }
            var service = ComposeServiceParser(
                entry, workload, names: names, project: project, readerContext: readerContext, host: host)
            service.openMiddlewares = openMiddlewares
            service.readAllKeys()
            var own = ComposeKeyInspector()
            own.inspectEntries(entry.value.entries, allowedKeys: ComposeKey.service, at: location)
            own.replaceDefaultFindings(with: service.findings)
            // If this service was generated from another service's `pre_start` step, keep only its errors. The other diagnostics
            // are reported with the service that has the step.
            if project.steps.contains(entry.key) { own.removeFindings { !$0.isRefusal } }
            inspection.append(own.findings)
            offers += service.offers + [service.siteSuggestion].compactMap { $0 }
            proxy.addRoutes(service.routes)
            matchedExceptions.formUnion(service.matchedExceptions)
            if !own.findings.contains(where: \.isRefusal) { workloads.append(service.workload) }
        }
        inspection.replaceDefaultFindings(with: MisplacedMeshSettingsFinder(project).findings)
        inspection.replaceDefaultFindings(with: ComposePlan.findingsForNonASCIIProjectName(of: project))
        inspection.append(ComposePlan.findingsForInvalidPool(of: project))
        inspection.append(
            ComposePlan.findingsForUnusedMountExceptions(of: project, matched: matchedExceptions))
        findings = inspection.findings.enumerated().sorted {
            ($0.element.file, $0.element.line, $0.offset) < ($1.element.file, $1.element.line, $1.offset)
        }.map(\.element)
        caddyfile = proxy.caddyfile
        markRunToCompletionServicesAsJobs()
        if workloads.contains(where: \.configuration.hasDockerSocket) { keepLabelsForDockerAPI(of: services) }
        assignNetworkMemberships()
        mergeSharedNetworkServices()
    }

    /// Keeps the services' labels, and reports the `labels` keys as taking effect. Called if the project uses mesh's Docker API,
    /// through which programs can read the labels.
    private mutating func keepLabelsForDockerAPI(of services: [ComposeValue.Entry]) {
        let hasTraefik = workloads.contains(where: \.followsTraefikLabels)
        if hasTraefik { caddyfile = "" }
        let values = Dictionary(services.map { ($0.key, $0.value) }) { first, _ in first }
        for index in workloads.indices {
            if let value = values[workloads[index].service] {
                workloads[index].storeDockerAPILabels(of: value)
            }
        }
        let keys = Set(workloads.map { "services.\($0.service).labels" })
        findings = findings.map { finding in
            guard keys.contains(finding.key), hasTraefik || finding.fate == .withoutEffect(.notes) else {
                return finding
            }
            return ComposeFinding(file: finding.file, line: finding.line, key: finding.key, fate: .asWritten)
        }
    }

    /// Returns a finding if the project's name comes from the `name` key and has non-ASCII letters. Such a name can't be used
    /// unchanged as the namespace, which allows only Latin letters, digits and hyphens.
    private static func findingsForNonASCIIProjectName(of project: ComposeProject) -> [ComposeFinding] {
        guard let value = project.root["name"], value.text == project.name,
            !project.identity.nonASCIILetters.isEmpty
        else { return [] }
        let fate: ComposeKey.Handling = .otherwise(
            "the project has the namespace \(project.identity.namespace), because a namespace has only a-z, 0-9 and -"
        )
        return [ComposeFinding(file: value.source.path, line: value.line, key: "name", fate: fate)]
    }

    private static func missingServicesError(_ root: ComposeValue) -> ComposeKey.Handling {
        let isFirstVersion = root.entries.contains { $0.value["image"] != nil || $0.value["build"] != nil }
        return .refused(
            "the file has no services",
            fix: isFirstVersion
                ? "indent the services under a services: key"
                : "add services: {NAME: {image: …}}")
    }

    /// Marks services whose completion others wait for as jobs, and changes their restart policy from `always` to `onFailure`.
    private mutating func markRunToCompletionServicesAsJobs() {
        let positions = Dictionary(zip(workloads.map(\.configuration.workload), 0...)) { first, _ in first }
        for need in workloads.flatMap(\.configuration.needs) where need.condition == .completed {
            guard let index = positions[need.workload] else { continue }
            workloads[index].job.isDeclared = true
            guard workloads[index].configuration.restart == .always else { continue }
            workloads[index].configuration.restart = .onFailure
            let other = workloads[index]
            findings.append(
                ComposeFinding(
                    file: other.file, line: other.line, key: "services.\(other.service).restart",
                    fate: .otherwise(
                        "not restarted after exit code 0, because other services wait for it to complete")))
        }
    }
}

extension ComposeKeyInspector {
    /// Adds the findings that the parser of a compose key has produced. These findings replace the default findings for the same
    /// keys, but existing rejections are kept.
    mutating func replaceDefaultFindings(with told: [ComposeFinding]) {
        let keys = Set(told.map(\.key))
        removeFindings { !$0.isRefusal && keys.contains($0.key) }
        for finding in told { append(finding) }
    }
}
