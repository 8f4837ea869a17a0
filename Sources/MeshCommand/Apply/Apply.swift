// `mesh apply`: starts the workloads that files specify, and keeps them running.

import ArgumentParser
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Volumes
import Workloads

struct Apply: ProjectCommand {
    static let configuration = CommandConfiguration(
        commandName: "apply", abstract: "Run the workloads of files, and keep them running.",
        discussion: """
            A program that ends is restarted, survives a logout, and returns after a reboot. Applying \
            a file again applies its differences: access rules take effect while the program runs, \
            and other changes restart it. A workload whose file is gone stays, until mesh rm.

            Exit codes: 0 all run; 1 one doesn't; 2 a file is wrong, and nothing was changed.
            """)

    @Argument(
        help: """
            Compose files, Kubernetes manifests, config files that begin with "mesh: 1", Procfiles, systemd services, \
            or directories of them; by default the compose file of this directory.
            """,
        completion: .file())
    var files: [String] = []

    @Flag(help: "Show the changes without making them.") var diff = false

    @Option(name: .customLong("on"), help: "Run it on this host of the domain, and on no other.") var host:
        String?

    @Option(
        name: .customLong("invite"),
        help:
            "Also print a join token for this many further hosts (mesh join TOKEN)."
    )
    var guests = 0

    @Flag(help: "Pull images again, and rebuild those with build:.") var pull = false
    @Flag(help: "Rebuild the images with build:, and pull no others.") var build = false

    /// For `mesh up`.
    @Option(name: .customLong("service"), help: .private) var services: [String] = []

    @OptionGroup var compose: ComposeOptions
    @OptionGroup var docker: DockerOptions
    @OptionGroup var domain: DomainOption
    @OptionGroup var options: ReportOptions

    var use: ProjectUse { diff ? .reads : .applies }

    func validate() throws {
        guard !docker.fromDocker || !(diff || pull) else {
            throw ValidationError("--from-docker can't be combined with --diff or --pull")
        }
        guard guests == 0 || !(diff || options.json) else {
            throw ValidationError("--invite can't be combined with --diff or --json; use mesh invite --json")
        }
    }

    func answer() throws -> CommandOutput {
        let trustDomain = domain.trustDomain
        let paths = options.directories.paths
        var applied = try AppliedFiles(
            files, trustDomain: trustDomain, options: compose, directories: paths, runsCommands: true)
        try applied.refuseEscapes(paths)
        try applied.compose?.refuse()
        if case let problems = ReservedNamespace.problems(of: applied.workloads),
            let file = problems.first?.file
        {
            throw ConfigurationFailure(file: file, problems: problems)
        }
        try applied.compose?.refuseOutsiders(in: paths)
        try applied.alerts?.refuse(options.directories.value, isDryRun: diff)
        try OwnedNames.refuse(
            AppliedPlacement.complete(applied.workloads, on: host), options.directories.value, isDryRun: diff)
        guard let project = applied.compose, docker.fromDocker else {
            if docker.fromDocker {
                throw CommandError("none of these is a compose file", fix: "name one", exitCode: 2)
            }
            if let project = applied.compose, !diff {
                try MoveIn.refuseBeside(project, docker, options.directories)
            }
            return try carryOut(&applied) { _ in }
        }
        return try moveIn(&applied, project)
    }

    private func moveIn(_ applied: inout AppliedFiles, _ project: AppliedCompose) throws -> CommandOutput {
        // A terminal that hangs up must not leave the project stopped on both sides. Children get the usual action.
        for number in [SIGHUP, SIGPIPE] { signal(number) { _ in } }
        var move = try MoveIn(project, docker, options.directories)
        try move.takeImages(of: applied.workloads, started: applied.workloads(of: services, withNeeds: true))
        let names: [WorkloadName] = applied.workloads.map(\.spec.workload)
        var answer: CommandOutput
        do { answer = try carryOut(&applied) { try move.takeData(of: $0) } } catch {
            guard let outcome = move.goBack(names, options) else { throw error }
            let failure = CommandError(error)
            throw CommandError("\(failure.what); \(outcome)", fix: failure.fix, exitCode: failure.exitCode)
        }
        guard answer.exitCode == 0 else {
            answer.warning += move.goBack(names, options).map { Table.visible("mesh: \($0)") + "\n" } ?? ""
            return answer
        }
        try move.succeed()
        let lines: String = move.lines.map { Table.visible($0) + "\n" }.joined()
        if options.json { answer.warning += lines } else { answer.text = lines + answer.text }
        return answer
    }

    /// - Parameter takeData: runs once nothing can refuse the files any more, which it gets with their roles.
    private func carryOut(_ applied: inout AppliedFiles, takeData: (AppliedFiles) throws -> Void) throws
        -> CommandOutput
    {
        let (trustDomain, paths) = (domain.trustDomain, options.directories.paths)
        let chosen = Set(try applied.workloads(of: services, withNeeds: true).map(\.spec.workload))
        let invitation: CommandOutput? = try prepare(&applied, takeData)
        try applied.assignRoles(paths)
        applied.noteIgnoredSettings(isInDomain: guests != 0 || DomainHosts.couldTakePart(paths), paths)
        let needs = try AppliedNeeds(applied.workloads, in: paths)
        var workloads = try AppliedSites.complete(
            AppliedPlacement.complete(applied.workloads, on: host), options.directories.value)
        let keepingNotes: [String] = diff ? [] : keepSources(of: applied, &workloads)
        if !services.isEmpty { workloads.removeAll { !chosen.contains($0.spec.workload) } }
        let deployment = try Deployment(
            workloads, options.directories.value, mounts: applied.mounts,
            departed: applied.compose?.departed(in: paths) ?? [],
            trustDomain: trustDomain, isDryRun: diff,
            hasPendingInvites: invitation != nil)
        // Before these services start, which may call the others at once.
        let linking = try applied.compose?.networks.tell(options.directories.value, isDryRun: diff) ?? []
        var outcomes = ManagedOutcomes()
        if diff { deployment.plan(&outcomes) } else { try deployment.carryOut(&outcomes) }
        if !diff { try AppliedSites.report(workloads, paths, &outcomes) }
        let alertNotes =
            try applied.alerts?.carryOut(options.directories.value, isDryRun: diff, &outcomes) ?? []
        // Images of versions before the last are of no more use.
        if !diff, pull || build { try? ImageStore(paths: paths).clean() }
        let advice =
            !diff && invitation == nil && (deployment.isNew || applied.alerts != nil)
            ? StartAtBoot().advice : nil
        var answer = outcomes.answer(json: options.json)
        answer.warning =
            (invitation?.warning ?? "") + Apply.notes(applied)
            + (deployment.notes + linking + alertNotes + keepingNotes).map { Table.visible($0) + "\n" }
            .joined()
            + (needs.notes + (applied.compose?.leftovers(in: paths) ?? [])
            + HostLimits.notes(on: workloads.map(\.configuration))
            + TakeoverReport.notes(on: workloads.map(\.spec), paths)
            + MovedBinds.lines(of: workloads.map(\.spec.workload), paths).map { "note: \($0)" }
            + applied.warnings).map {
                Table.visible($0) + "\n"
            }
            .joined() + answer.warning
            + (advice.map { "note: \($0)\n" } ?? "")
        if !diff, !options.json { Apply.addForecast(of: workloads.map(\.spec), to: &answer, paths) }
        if let invitation { answer.text += "\n" + invitation.text }
        return answer
    }

    /// Brings the images, and writes the project's files once nothing can refuse it any more.
    ///
    /// - Returns: the invitation, where one is asked for.
    private func prepare(_ applied: inout AppliedFiles, _ takeData: (AppliedFiles) throws -> Void) throws
        -> CommandOutput?
    {
        let paths: MeshPaths = options.directories.paths
        try applied.manifests?.prepare(in: paths, isDryRun: true)
        let needs = ComposeNeeds(paths: paths, isFresh: pull, rebuilds: build)
        let asRead: [AppliedWorkload] = applied.workloads
        if !diff { try needs.bringImages(asRead) }
        try applied.takeImages(in: paths, pulls: !diff, isFresh: pull)
        guard !diff else { return nil }
        try takeData(try rehearse(applied))
        let invitation: CommandOutput? = try guests == 0 ? nil : Apply.invite(guests, options)
        try needs.writeFiles(asRead)
        try applied.manifests?.prepare(in: paths, isDryRun: false)
        return invitation
    }

    /// Keeps the files for `mesh config export`, and the way to the registries for `update:`.
    ///
    /// - Returns: warnings.
    private func keepSources(of applied: AppliedFiles, _ workloads: inout [AppliedWorkload]) -> [String] {
        let paths: MeshPaths = options.directories.paths
        let sources: [AppliedSources] = AppliedSources.all(
            of: workloads, compose: applied.compose, manifests: applied.manifests,
            projectName: compose.projectName,
            options: host.map { ["--on", $0] } ?? [])
        return sources.compactMap { $0.keep(for: &workloads, paths) }
            + AppliedImages.prepareUpdates(of: workloads, in: paths)
    }

    /// Scripts read the lines about workloads, so they get only a note, and only about data at risk.
    private static func addForecast(
        of specs: [WorkloadSpec], to answer: inout CommandOutput, _ paths: MeshPaths
    ) {
        let isShown: Bool = isatty(STDOUT_FILENO) == 1
        let names = Set(specs.filter { isShown || !$0.volumes.isEmpty }.map(\.workload))
        guard !names.isEmpty, let summary = try? ForecastReport(paths).summary(of: names) else { return }
        if isShown {
            answer.text += Table.visible(summary.text) + "\n"
        } else if !summary.isWell {
            answer.warning += Table.visible("note: \(summary.text)") + "\n"
        }
    }

    /// Takes all decisions without writing anything, so that a refusal leaves no secret, directory or key behind.
    ///
    /// - Returns: the files with the roles of their mounts.
    private func rehearse(_ files: AppliedFiles) throws -> AppliedFiles {
        var applied: AppliedFiles = files
        let directories: MeshDirectories = options.directories.value
        try applied.assignRoles(directories.paths)
        _ = try AppliedNeeds(applied.workloads, in: directories.paths)
        _ = try Deployment(
            AppliedSites.complete(AppliedPlacement.complete(applied.workloads, on: host), directories),
            directories,
            mounts: applied.mounts, departed: [], trustDomain: domain.trustDomain, isDryRun: true,
            hasPendingInvites: false)
        return applied
    }

    private static func invite(_ guests: Int, _ options: ReportOptions) throws -> CommandOutput {
        let words = ["--managers", "--hosts", "\(guests)"] + options.directories.arguments
        return try Invite.parse(words).answer()
    }

    private static func notes(_ applied: AppliedFiles) -> String {
        applied.workloads.flatMap { workload in
            workload.notes.map {
                Table.visible("\($0.file ?? workload.spec.source):\($0.line): note: \($0.error)") + "\n"
            }
        }.joined() + (applied.compose?.notes ?? []).map { Table.visible($0) + "\n" }.joined()
            + (applied.manifests?.notes ?? []).map { Table.visible($0) + "\n" }.joined()
            + applied.skipped.map {
                Table.visible("\($0): note: passed over, since it names no workload") + "\n"
            }
            .joined()
    }
}
