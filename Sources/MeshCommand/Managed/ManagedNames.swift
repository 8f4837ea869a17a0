import Applications
import ArgumentParser
import Deployments
import HostClient
import HostSupport
import Identity
import Orders
import Planning
import Workloads

/// The command-line arguments that name the managed workloads a command acts on.
struct ManagedNames: ParsableArguments {
    private static let forms: String =
        "NAME or NAMESPACE/NAME as listed by mesh ps, NAMESPACE/* for a whole namespace, or an applied file"
    static var optionalHelp: ArgumentHelp {
        ArgumentHelp(forms + " (default: the compose project in the current directory).")
    }

    @Argument(help: ArgumentHelp(forms + ". May be repeated.")) var names: [String]

    /// Returns the compose project of the current directory or its parents, or the one that `COMPOSE_PROJECT_NAME` names. Throws
    /// if there is none.
    static func requireCurrentComposeProject() throws -> ProjectNameQualifier {
        guard let project = try ProjectNameQualifier(.current()) else {
            throw CommandError(
                "no workload was specified, and there is no compose.yaml in this directory or its parents",
                fix: "specify a workload as listed by mesh ps", exitCode: 64)
        }
        return project
    }

    /// Returns the pattern `NAMESPACE/*`, which matches all workloads of the current directory's compose project.
    static func currentProjectWildcardPattern() throws -> String {
        let project: ProjectNameQualifier = try requireCurrentComposeProject()
        try PoolSelection.requirePool(of: project)
        return project.namespace + "/*"
    }

    /// Resolves the names, and stops, restarts, removes or rolls back their workloads.
    static func applyLifecycleChange(
        _ change: LifecycleAction, _ given: [String], _ options: ReportOptions,
        _ lifecycle: LifecycleOptions = LifecycleOptions()
    ) throws
        -> CommandOutput
    {
        let names: [String] = given.isEmpty ? [try currentProjectWildcardPattern()] : given
        func throwIfAnyRunsInGuestContainer(_ names: [String]) throws(CommandError) {
            guard
                let guests = names.flatMap({
                    GuestInstance.instances(matching: $0, in: options.directories.paths)
                })
                .runsInGuestError()
            else { return }
            throw CommandError(guests.what, fix: "control its containers with docker or kubectl")
        }
        guard let runner = try RunnerClient.connectOrStartIfWorkloadsExist(options.directories.value) else {
            try throwIfAnyRunsInGuestContainer(names)
            throw CommandError("no workload is managed here", fix: "deploy a workload with mesh apply FILE")
        }
        let domain: DomainHosts? = try DomainHosts(runner)
        var sources: [WorkloadName: String] = [:]
        for work in try DomainHosts(own: runner).placedWorkloads().works {
            sources[work.workload] = work.source
        }
        // If the names aren't all local workloads, wait for the domain's deployment orders, which a runner that has just started
        // may lack.
        if (try? ManagedNames.resolveWorkloads(names, among: sources)) == nil {
            try? domain?.waitForFirstHostStatuses()
        }
        for work in try domain?.placedWorkloads().works ?? [] where sources[work.workload] == nil {
            sources[work.workload] = work.source
        }
        for name in try change == .remove ? domain?.workloadsDeployedByRemovedHosts() ?? [] : []
        where sources[name] == nil {
            sources[name] = ""
        }

        try throwIfAnyRunsInGuestContainer(
            names.filter {
                ManagedNames.matching($0, among: Array(sources.keys)).isEmpty
                    && group($0, among: sources).isEmpty
            })
        var selection = WorkloadSelection(groups: [])
        for text in names {
            // In a domain, a name without a namespace is looked up in the namespace `default` before any other.
            let exact: WorkloadName? =
                domain == nil ? nil : sources.keys.first { $0.description == "default/\(text)" }
            let found: [WorkloadName] =
                try exact.map { [$0] } ?? ManagedNames.resolveWorkloads([text], among: sources)
            if let number = InstanceName(text).number, !ManagedNames.matching(text, among: found).isEmpty {
                selection.instances.append(Slot(found[0], number))
            } else {
                selection.groups.append(found)
            }
        }
        var executor = PlanExecutor(options.directories.value)
        executor.outcomes.intruders = ReservedNamespaceChecks.userWorkloadsInNamespace(sourceFiles: sources)
        var lifecycle: LifecycleOptions = lifecycle
        if change == .restart, domain != nil, let project = try? ProjectNameQualifier(runner.paths),
            selection.groups.joined().allSatisfy({ $0.namespace == project.namespace })
        {
            lifecycle.checkout = project.checkout
        }
        try executor.planAndExecute(.change(change, selection, lifecycle))
        var answer: CommandOutput = executor.output(json: options.json)
        if change == .rollback { answer.warning += poolWarnings(for: selection, runner.paths) }
        return answer
    }

    private static func poolWarnings(for selection: WorkloadSelection, _ paths: MeshPaths) -> String {
        let deployed: [WorkloadConfiguration] = selection.groups.joined().compactMap {
            DeploymentOrderDiskReader.readWorkloadSpec(of: $0, in: paths)?.readConfiguration()
        }
        return PoolCallWarnings.warnings(for: deployed, paths).map { $0 + "\n" }.joined()
    }

    /// Resolves all names to workloads in `sources`, so that an unknown name fails before any deployment order is sent.
    ///
    /// - Parameter sources: the source file of each workload.
    static func resolveWorkloads(
        _ names: [String], among sources: [WorkloadName: String]
    ) throws(CommandError) -> [WorkloadName] {
        var found: [WorkloadName] = []
        let all = sources.keys.sorted()
        for name in names {
            let workloads = matching(name, among: all)
            guard workloads.count <= 1 else {
                throw CommandError(
                    "\"\(name)\" matches several workloads",
                    fix: "use one of: \(workloads.map(\.description).joined(separator: ", "))")
            }
            let meant = workloads.isEmpty ? group(name, among: sources) : workloads
            guard !meant.isEmpty else {
                let near = SpellingSuggestions.closestMatch(to: name, in: all.map(\.name))
                throw CommandError(
                    "no workload \"\(name)\" is managed here",
                    fix: near.map { "did you mean \($0)?" } ?? "run mesh ps to list managed workloads")
            }
            found += meant.filter { !found.contains($0) }
        }
        return found
    }

    /// Returns the workloads that `text` names. An instance name such as `web.2` selects its workload.
    static func matching(_ text: String, among all: [WorkloadName]) -> [WorkloadName] {
        let name = InstanceName(text).workload
        return all.filter { $0.description == name || $0.name == name }
    }

    /// Returns the workloads selected by a pattern such as `shop/*`, or by a file's path.
    private static func group(_ name: String, among sources: [WorkloadName: String]) -> [WorkloadName] {
        let intruders = ReservedNamespaceChecks.userWorkloadsInNamespace(sourceFiles: sources)
        let sources = sources.filter { !$0.key.isHiddenSystemWorkload(userWorkloads: intruders) }
        if name.hasSuffix("/*") { return sources.keys.filter { $0.namespace == name.dropLast(2) }.sorted() }
        guard FileStatus(name) != nil else { return [] }
        let file: String = SymlinkPreservingPath.absolute(name)
        let spellings: [String] = [file, FilePath.resolvingSymlinks(name)]
        let applied: [WorkloadName] = sources.filter {
            $0.value == spellings.first(where: sources.values.contains)
        }.map(\.key)
        guard applied.isEmpty else { return applied.sorted() }
        // No workload has this source path, so read the names from the file, which may have been applied from another host or
        // directory.
        let named = (try? ApplyInputFiles([file], trustDomain: nil))?.workloads.map(\.spec.workload) ?? []
        return named.filter { sources[$0] != nil }.sorted()
    }
}
