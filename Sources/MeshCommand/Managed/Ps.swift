import ArgumentParser
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Inspection
import Orders
import Placement
import Volumes
import Workloads

struct Ps: Command, ServiceCommand {
    static let configuration = CommandConfiguration(
        commandName: "ps", abstract: "List managed workloads, and how each last exited.",
        discussion: """
            In a domain, lists the instances on all hosts from their shared state; in JSON, instances on \
            other hosts have a host field. For the output of a program on another host, use mesh logs or \
            mesh history. The workloads of guests follow in a table of their own, and under guests in JSON.

            With a service name, -q, --services, --status, --filter or --format, this is the same as mesh \
            compose ps.

            Exit codes: 0 all workloads that should run are running; 1 a workload is not running.
            """)

    @Flag(help: "Show the domain's hosts, with their capacity, labels and instances.") var wide =
        false

    @Argument(help: "Only these services of the compose project in this directory.") var names: [String] = []
    @Flag(name: .shortAndLong, help: ProjectRequestOption.all.help) var all: Bool = false
    @Flag(name: .shortAndLong, help: ProjectRequestOption.quiet.help) var quiet: Bool = false
    @Flag(help: ProjectRequestOption.services.help) var services: Bool = false
    @Option(help: ProjectRequestOption.status.help) var status: [String] = []
    @Option(help: ArgumentHelp("Filter by state: status=STATE.", valueName: "filter")) var filter: String?
    @Option(help: ProjectRequestOption.format.help) var format: String?
    @OptionGroup var hosts: ViewOptions
    @OptionGroup var options: ReportOptions

    @Flag(help: .hidden) var noTrunc: Bool = false
    @Flag(name: .ignoredComposeOptions("orphans"), help: .hidden) var ignored: Int

    var serviceRequest: ParsedProjectCommand? {
        var request = ParsedProjectCommand(verb: .ps, directories: options.directories.value, services: names)
        request.addEnabledFlags([.quiet: quiet, .services: services])
        request.setOptionValues([.status: status, .filter: filter.list, .format: format.list])
        guard !request.options.isEmpty || !names.isEmpty else { return nil }
        request.addEnabledFlags([.all: all, .noTrunc: noTrunc])
        return request
    }

    func validate() throws {
        guard let request = serviceRequest else { return }
        guard !wide, !options.json, !hosts.local, hosts.host == nil else {
            throw ValidationError(
                "--wide, --json, --local and --host apply only when listing all workloads; use --format json")
        }
        try request.validate()
    }

    func makeOutput() throws -> CommandOutput {
        var answer: CommandOutput = try workloadListOutput().addingFailure(
            HostMembership.exclusionOrExpiryFinding(options.directories.paths))
        if !options.json {
            answer.warning += ProjectFileChecks.unreachableCheckoutNotes(options.directories.paths)
            answer.warning += SyncReport.notesOnGroupsNotInSync(
                DomainHosts.connectIfDomainStateReceived(options.directories.paths)
            ).map { Table.sanitized("note: \($0)") + "\n" }.joined()
        }
        return answer
    }

    private func workloadListOutput() throws -> CommandOutput {
        let runner: RunnerClient? = try RunnerClient.connectOrStartIfWorkloadsExist(options.directories.value)
        if wide, let runner, let hosts = try DomainHosts(runner) {
            try hosts.waitForFirstHostStatuses()
            runner.enableResponseCache()
            let works = try hosts.placedWorkloads().works
            let intruders = ReservedNamespaceChecks.userWorkloadsInNamespace(among: works)
            let list = DomainWorkloadsOverview(
                hosts: try hosts.allHosts(), waiting: try WaitingWorkload.all(hosts),
                stopped: works.filter {
                    !$0.shouldRun && !$0.workload.isHiddenSystemWorkload(userWorkloads: intruders)
                }.map(
                    \.workload),
                intruders: intruders)
            return CommandOutput(
                text: options.json ? "\(list.json)\n" : list.text, exitCode: list.waiting.isEmpty ? 0 : 1)
        }
        return try PsReport.makeOutput(
            runner: runner, paths: options.directories.paths, hosts: hosts.value, isJSON: options.json,
            showsPorts: isatty(STDOUT_FILENO) == 1)
    }
}
