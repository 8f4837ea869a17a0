import ArgumentParser
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Inspection
import Placement
import Volumes
import Workloads

struct Ps: Command, ServiceCommand {
    static let configuration = CommandConfiguration(
        commandName: "ps", abstract: "Show the managed workloads, and how each last run ended.",
        discussion: """
            In a domain it lists the instances of all hosts, from the state that they share; in JSON those of other hosts \
            have a member host. The output of a program on another host is in mesh logs and mesh history.

            With a service, or with -q, --services, --status, --filter or --format, it is mesh compose ps.

            Exit codes: 0 all run that should; 1 one doesn't.
            """)

    @Flag(help: "The hosts of the domain, with their room and labels, and which one has what.") var wide =
        false

    @Argument(help: "Only these services of the compose project in this directory.") var names: [String] = []
    @Flag(name: .shortAndLong, help: RequestOption.all.help) var all: Bool = false
    @Flag(name: .shortAndLong, help: RequestOption.quiet.help) var quiet: Bool = false
    @Flag(help: RequestOption.services.help) var services: Bool = false
    @Option(help: RequestOption.status.help) var status: [String] = []
    @Option(help: ArgumentHelp("The same as status=STATE.", valueName: "filter")) var filter: String?
    @Option(help: RequestOption.format.help) var format: String?
    @OptionGroup var hosts: ViewOptions
    @OptionGroup var options: ReportOptions

    @Flag(help: .hidden) var noTrunc: Bool = false
    @Flag(name: .ignored("orphans"), help: .hidden) var ignored: Int

    var serviceRequest: ProjectRequest? {
        var request = ProjectRequest(verb: .ps, directories: options.directories.value, services: names)
        request.set([.quiet: quiet, .services: services])
        request.set([.status: status, .filter: filter.list, .format: format.list])
        guard !request.options.isEmpty || !names.isEmpty else { return nil }
        request.set([.all: all, .noTrunc: noTrunc])
        return request
    }

    func validate() throws {
        guard let request = serviceRequest else { return }
        guard !wide, !options.json, !hosts.local, hosts.host == nil else {
            throw ValidationError(
                "--wide, --json, --local and --host are for the list of all workloads; use --format json")
        }
        try request.validate()
    }

    func answer() throws -> CommandOutput {
        var answer: CommandOutput = try report().failing(
            by: HostMembership.problem(options.directories.paths))
        if !options.json { answer.warning += ProjectChecks.notes(options.directories.paths) }
        return answer
    }

    private func report() throws -> CommandOutput {
        let runner: RunnerClient? = try RunnerClient.connectIfWorkloadsExist(options.directories.value)
        if wide, let runner, let hosts = try DomainHosts(runner) {
            try hosts.waitUntilHeard()
            runner.keepAnswers()
            let works = try hosts.placed().works
            let intruders = ReservedNamespace.intruders(among: works)
            let list = WideList(
                hosts: try hosts.all(), waiting: try PendingWorkload.all(hosts),
                stopped: works.filter { !$0.isWanted && !$0.workload.isHidden(besides: intruders) }.map(
                    \.workload),
                intruders: intruders)
            return CommandOutput(
                text: options.json ? "\(list.json)\n" : list.text, exitCode: list.waiting.isEmpty ? 0 : 1)
        }
        return try PsReport.answer(
            runner, hosts: hosts.value, isJSON: options.json, showsPorts: isatty(STDOUT_FILENO) == 1)
    }
}
