import ArgumentParser
import HostClient
import HostSupport
import Identity
import Inspection
import Primitives
import SystemIO
import Workloads

struct Status: Command {
    static let configuration = CommandConfiguration(
        commandName: "status", abstract: "Show this host's running workloads and their state.",
        discussion: """
            If a strong state is unavailable, prints the reason and a fix. If the workload is not running on \
            this host, the other hosts of the domain are searched. Guests that run it are listed too.

            Exit codes: 0 all running workloads are ready; 1 a workload is not ready, did not respond, or \
            was not found.
            """)

    @Argument(
        help: "Show only this workload, with its calls and peers: NAME, NAMESPACE/NAME or an instance ID.",
        completion: .workloads)
    var workload: String?

    @OptionGroup var fold: FoldOptions
    @OptionGroup var hosts: ViewOptions
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        var command: Status = self
        command.workload = try workload.map { try WorkloadArgument.local($0, in: options.directories.paths) }
        return try command.statusOutput()
    }

    private func statusOutput() throws -> CommandOutput {
        let paths: MeshPaths = options.directories.paths
        let guests: [GuestInstance] =
            hosts.value.isWholeDomain
            ? workload.map { GuestInstance.instances(matching: $0, in: paths) } ?? [] : []
        let guestText: String =
            guests.table + guests.runsInGuestMessage("for its calls and peers, run mesh status")
        var answer: CommandOutput
        if let found = try remoteStatus(paths, guests) {
            answer = found
        } else if !guests.isEmpty,
            try !Instance.allRunning(in: paths).contains(where: { $0.matchesName(workload ?? "") })
        {
            return CommandOutput(text: options.json ? Self.statusJSON(.list([]), guests) : guestText)
        } else {
            answer = try localStatus(paths, guests)
        }
        if !options.json, !guests.isEmpty { answer.text += "\n" + guestText }
        return answer
    }

    private static func statusJSON(_ instances: JSON, _ guests: [GuestInstance]) -> String {
        "\(JSON.object([.init(key: "instances", value: instances)] + guests.jsonMembers))\n"
    }

    private func localStatus(_ paths: MeshPaths, _ guests: [GuestInstance]) throws -> CommandOutput {
        let instances =
            try workload.map { (name) throws(CommandError) in
                try Instance.instances(matching: name, in: paths)
            }
            ?? Instance.allRunning(in: paths)
        let exitCode: Int32 = instances.allSatisfy(\.isReady) ? 0 : 1
        let host = HostMetrics(paths)
        if options.json {
            let list = StatusReport.json(instances, host)
            return CommandOutput(text: Self.statusJSON(list, guests), exitCode: exitCode)
        }
        guard !instances.isEmpty else {
            return CommandOutput(
                text: "No workloads are running in \(paths.runtime). Start one with mesh-launch.\n"
                    + host.troubleLines)
        }
        let shown: [Instance] = instances.filter {
            workload != nil || !$0.isReady || !fold.hidesSystemWorkload($0.workload)
        }
        return CommandOutput(
            text: StatusReport.text(shown, host, isDetailed: workload != nil)
                + fold.hiddenWorkloadsFooter(count: instances.count - shown.count), exitCode: exitCode)
    }

    /// Returns the status of instances as reported by other hosts, or nil if the command should show this host's status instead.
    private func remoteStatus(_ paths: MeshPaths, _ guests: [GuestInstance]) throws -> CommandOutput? {
        guard
            hosts.host != nil
                || workload.map({ (try? Instance.instances(matching: $0, in: paths)) == nil }) == true
        else { return nil }
        var view = try DomainQuerySession(hosts.value, paths, about: workload)
        let reports = try view.queryRemoteHosts(HostToHostQuery(kind: .status, name: workload)).filter {
            !$0.report["instances"].list.isEmpty
        }
        guard !reports.isEmpty else {
            view.printPendingWarning()
            if view.includesOwn { return nil }
            throw CommandError("no such instance on \(hosts.host ?? "")", fix: "see mesh ps")
        }
        let list = JSON.list(
            reports.flatMap { host, report in report["instances"].list.map { $0.taggedWithHost(host) } })
        let texts = reports.map { Table.sanitizedLines("On \($0.host):\n\($0.report["text"].text ?? "")") }
        return view.addingUnqueriedHostWarnings(
            to: CommandOutput(
                text: options.json ? Self.statusJSON(list, guests) : texts.joined(separator: "\n"),
                exitCode: reports.allSatisfy { $0.report["ready"].bool == true } ? 0 : 1))
    }
}

extension CompletionKind {
    /// Completes the names of the workloads running in the current user's mesh.
    static var workloads: CompletionKind {
        .custom { _, _, _ in
            let directory = MeshPaths.current().instancesDirectory
            let names = FileBytes.entryNames(inDirectory: directory).compactMap { entry -> String? in
                Instance(directory: directory + "/" + entry, status: .failure(.gone)).configuration?.workload
                    .name
            }
            return Set(names).sorted()
        }
    }
}
