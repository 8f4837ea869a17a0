// Prints the logs of the named workloads, for `mesh logs`, the web page and the Docker API.

import HostClient
import HostSupport
import Identity
import Workloads

package struct LogsReport {
    /// A closure that receives the programs' log lines (`text`) and mesh's own notices (`remarks`). In follow mode, the closure
    /// is also called with empty arguments, which gives it a chance to stop the output by throwing.
    package typealias Output = (_ text: [UInt8], _ remarks: String) throws -> Void

    private let wanted: LogSelection
    private let hosts: HostQueryScope
    private let form: LogLineFormatter.OutputFormat
    package var isTerminal: Bool = false
    /// Whether each line begins with its workload's name; nil to add it only if there may be several workloads.
    package var namesWorkloads: Bool?
    /// Whether docker compose's behaviour is imitated: lines get its prefixes, and a missing log isn't an error.
    package var followsCompose: Bool = false
    /// The line prefixes that docker compose would print, keyed by workload or program name. In a prefix, `#` stands for the
    /// replica's number.
    package var containerLabels: [String: String] = [:]
    /// Returns the workloads that a file defines, or those of the current directory's project for nil. Passed to
    /// `LogArgumentResolver` as `applied`.
    package var workloadsOfFile: (String?) -> [String] = { _ in [] }

    /// - Parameter wanted: the selection, whose patterns are names as the user typed them.
    package init(_ wanted: LogSelection, hosts: HostQueryScope, as form: LogLineFormatter.OutputFormat) {
        self.wanted = wanted
        self.hosts = hosts
        self.form = form
    }

    /// Writes the logs to `output`.
    ///
    /// - Returns: the exit code, which is 1 if, for example, a host doesn't answer.
    package func writeLogs(paths: MeshPaths, to output: Output) throws -> Int32 {
        var view = try DomainQuerySession(knowing: hosts, paths)
        let running = Instance.allInstanceDirectories(in: paths).map {
            Instance(directory: $0, status: .failure(.gone)).workload
        }
        let names = try LogArgumentResolver(
            wanted.patterns, here: Set(LogDirectory.all(in: paths).map(\.workload) + running),
            shared: Set(view.shared.map(\.description)),
            applied: workloadsOfFile)
        var selection: LogSelection = wanted
        selection.patterns = names.patterns
        if !names.isHere || hosts.host != nil {
            view.chooseHostsToQuery(for: view.shared.filter { selection.matches($0.description) }.sorted())
        }
        var printer = LogLineFormatter(
            form, isTerminal: isTerminal, namesWorkloads: namesWorkloads ?? names.isGroup)
        (printer.followsCompose, printer.containerLabels) = (followsCompose, containerLabels)
        let logs = try DomainLogMerger(selection, view, printer)
        var managed = LogFollowCondition(
            selection, paths, isActive: selection.follows && (names.isGroup || !view.hosts.isEmpty))
        guard !logs.origins.isEmpty || managed.shouldKeepFollowing() else {
            try output([], logs.view.warning)
            if followsCompose { return logs.view.exitCode }
            throw noLogsError(logs.view, isGroup: names.isGroup)
        }
        try logs.printMergedLines(to: output) { managed.shouldKeepFollowing() }
        return logs.view.exitCode
    }

    private func noLogsError(_ view: DomainQuerySession, isGroup: Bool) -> CommandError {
        let name = wanted.patterns.joined(separator: " ")
        let program: String? = wanted.program
        if let workload = view.workloads(matching: name).first, program == nil {
            return CommandError("no logs for \(workload) on the queried hosts", fix: "see mesh ps")
        }
        if let guests = GuestInstance.instances(matching: name, in: view.paths).runsInGuestError() {
            return CommandError(
                guests.what, fix: "read its containers' output with docker logs or kubectl logs")
        }
        guard !isGroup else {
            return CommandError(
                "no logs for \(name.isEmpty ? "any workload" : name)", fix: "run mesh ps to list workloads")
        }
        do {
            let programs = Set(
                try LogsReport.logDirectories(of: InstanceName(name).workload, in: view.paths).compactMap(
                    \.program)
            ).sorted()
            guard let program else {
                return CommandError("no logs for \"\(name)\"", fix: "run mesh ps to list instances")
            }
            return CommandError(
                "\(name) has no logs for program \"\(program)\"",
                fix: programs.isEmpty
                    ? "omit --program" : "use one of: \(programs.joined(separator: ", "))")
        } catch { return error }
    }

    /// Returns the log directories of the single workload that `name` matches.
    package static func logDirectories(of name: String, in paths: MeshPaths) throws(CommandError)
        -> [LogDirectory]
    {
        let all = LogDirectory.all(in: paths)
        let found = all.filter { $0.workload == name || $0.workload.hasSuffix("/" + name) }
        let workloads = Set(found.map(\.workload)).sorted()
        guard workloads.count <= 1 else {
            throw CommandError(
                "\"\(name)\" matches several workloads",
                fix: "use one of: \(workloads.joined(separator: ", "))"
            )
        }
        guard found.isEmpty else { return found }
        let instances = (try? Instance.allRunning(in: paths)) ?? []
        if instances.contains(where: { $0.matchesName(name) }) {
            throw CommandError(
                "\(name) has no log: its output goes to the terminal or process that started it",
                fix: "start it without a terminal and with --log 10mb, or log: 10mb in its config file")
        }
        let near = SpellingSuggestions.closestMatch(
            to: name, in: all.map { $0.workload.split(separator: "/").last.map(String.init) ?? "" })
        throw CommandError(
            "no logs for \"\(name)\"",
            fix: near.map { "did you mean \($0)?" }
                ?? "to enable logging, start the workload without a terminal and with --log 10mb, or log:"
                + " 10mb in its config file")
    }
}
