// Commands that set a host's scheduling status (`duty`) and labels: `mesh hosts cordon`, `mesh hosts uncordon` and `mesh hosts label`.

import AgentLogic
import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

struct Cordon: Command {
    static let configuration = CommandConfiguration(
        commandName: "cordon", abstract: "Stop placing new workloads on a host.",
        discussion: "Exit codes: 0 success; 1 no such host, or this host is not authorized to change it.")

    @Argument(help: ArgumentHelp("Host name, as listed by mesh hosts.", valueName: "host")) var host: String
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        try HostStatusLookup.setSchedulingStatus(host, .cordoned, options)
    }
}

struct Uncordon: Command {
    static let configuration = CommandConfiguration(
        commandName: "uncordon",
        abstract: "Resume placing workloads on a cordoned or drained host.",
        discussion: "Exit codes: 0 success; 1 no such host, or this host is not authorized to change it.")

    @Argument(help: ArgumentHelp("Host name, as listed by mesh hosts.", valueName: "host")) var host: String
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        try HostStatusLookup.setSchedulingStatus(host, .open, options)
    }
}

struct Label: Command {
    static let configuration = CommandConfiguration(
        commandName: "label", abstract: "Set host labels, such as disk=ssd, for use in the hosts config key.",
        discussion: """
            The label zone=eu-west-1a, or topology.kubernetes.io/zone=…, also sets the host's zone: callers \
            prefer instances in their own zone.

            Exit codes: 0 success; 1 no such host, or this host is not authorized to change it.
            """)

    @Argument(help: ArgumentHelp("Host name, as listed by mesh hosts.", valueName: "host")) var host: String
    @Argument(help: ArgumentHelp("NAME=VALUE to set a label, or NAME= to remove it.", valueName: "label"))
    var labels: [String]
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let hosts = try DomainHosts.connectOrStart(options.directories.value)
        try HostStatusLookup.requireKnownHost(host, hosts)
        var changes: [(name: String, value: String?)] = []
        for label in labels {
            let parts = label.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false).map(
                String.init)
            guard parts.count == 2, parts[0] != "host", (1...63).contains(parts[0].utf8.count),
                parts[1].utf8.count <= 63
            else {
                throw CommandError(
                    "\"\(label)\" is not a valid label",
                    fix: "use NAME=VALUE, such as disk=ssd, with up to 63 characters each")
            }
            if Zone.labels.contains(parts[0]), !parts[1].isEmpty {
                do throws(ConfigurationError) { _ = try Zone(parsing: parts[1]) } catch {
                    throw CommandError(error.what, fix: error.fix)
                }
            }
            changes.append((parts[0], parts[1].isEmpty ? nil : parts[1]))
        }
        let known: [String: String] = try hosts.changeHostSettings(host) { settings in
            for (name, value) in changes { settings.labels[name] = value }
        }.labels
        let text = known.sorted { $0.key < $1.key }.map { "\($0.key)=\($0.value)" }.joined(separator: " ")
        return options.json
            ? CommandOutput(text: "\(JSON.object(["host": .text(host), "labels": .text(text)]))\n")
            : CommandOutput(text: Table.sanitized("\(host): \(text.isEmpty ? "no labels" : text)") + "\n")
    }
}

extension HostStatusLookup {
    /// Sets a host's scheduling status, and waits up to five seconds for the host to confirm it.
    static func setSchedulingStatus(
        _ name: String, _ duty: HostStatus.SchedulingStatus, _ options: ReportOptions
    ) throws
        -> CommandOutput
    {
        let hosts = try DomainHosts.connectOrStart(options.directories.value)
        // A host may have been marked as powered off (`mesh hosts drain --off`) when it was merely unreachable. Setting the
        // scheduling status readmits such a host.
        try HostStatusLookup.requireKnownHost(name, hosts)
        try hosts.changeHostSettings(name) { $0.duty = duty.rawValue }
        let isDone = try hosts.runner.wait(deadline: MonotonicTime.millisecondsExcludingSuspend() + 5_000) {
            try hosts.allHosts().contains { $0.hostStatus.host == name && $0.hostStatus.duty == duty }
        }
        let text =
            isDone
            ? (duty == .open ? "open for new workloads" : duty.rawValue)
            : "not responding; the change applies when it reconnects"
        return options.json
            ? CommandOutput(
                text:
                    "\(JSON.object(["host": .text(name), "duty": .text(duty.rawValue), "done": .bool(isDone)]))\n"
            )
            : CommandOutput(text: "\(name): \(text)\n")
    }
}
