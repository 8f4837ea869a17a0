import Agent
import ArgumentParser
import HostClient
import HostSupport
import Inspection
import Placement
import Primitives
import SystemIO

struct AlertsCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "alerts", abstract: "Show the problems of all hosts, and the receivers of alerts.",
        discussion:
            "mesh apply takes a file with \"mesh: 1\" and a list of alerts: web hooks, ntfy, Slack, Discord and mail.",
        subcommands: [AlertsShow.self, AlertsTest.self], defaultSubcommand: AlertsShow.self)
}

struct AlertsShow: Command {
    static let configuration = CommandConfiguration(
        commandName: "show", abstract: "Show the current problems, and the receivers of alerts.",
        discussion: "Exit codes: 0 all is well; 1 there is a problem, or alerts can't be sent.")

    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let runner = try RunnerClient.connectIfWorkloadsExist(options.directories.value)
        let hosts = try runner.flatMap { try DomainHosts($0) }
        let alerts = try StoredAlerts(options.directories.paths)
        let troubles = runner == nil ? [] : alerts.status.troubles
        let problem = HostMembership.problem(options.directories.paths)
        let findings = alerts.findings(hosts, isRunning: runner != nil)
        let exitCode: Int32 = troubles.isEmpty && !findings.contains { $0.state == .bad } ? 0 : 1
        let waiting = alerts.settings.receivers.map { receiver in
            (receiver, alerts.status.ledger.incidents.reduce(0) { $0 + $1.untold(to: receiver) })
        }
        guard !options.json else {
            let receivers = waiting.map { receiver, count in
                JSON.object([
                    "form": .text(receiver.form.rawValue), "receiver": .text(receiver.label),
                    "waiting": .number(count),
                    "failure": alerts.status.failures[receiver.id].map { .text($0) } ?? .null,
                ])
            }
            let json = JSON.object([
                "troubles": .list(troubles.map(\.json)), "receivers": .list(receivers),
                "senders": .list(alerts.status.senders.map { .text($0) }),
            ])
            return CommandOutput(text: "\(json)\n", exitCode: exitCode).failing(by: problem)
        }
        if let problem { return CommandOutput(text: "").failing(by: problem) }
        var lines = troubles.isEmpty ? ["There is no trouble."] : troubles.map(\.line)
        lines += Set(troubles.map(\.kind.runbook)).sorted().map { "Runbook: \($0)" }
        if StoredAlerts.isWithoutRight(hosts) {
            lines.append("Only managers know the receivers of alerts (mesh hosts).")
        } else {
            lines.append(
                waiting.isEmpty
                    ? "No alerts are sent; mesh apply takes a file with alerts: in it."
                    : "alerts: \(alerts.summary)")
        }
        lines += waiting.filter { $0.1 > 0 }.map {
            "\($0.label): \($1) \($1 == 1 ? "message waits" : "messages wait")"
        }
        lines += findings.map { "\($0.text); \($0.fix)" }
        return CommandOutput(text: lines.map { Table.visible($0) + "\n" }.joined(), exitCode: exitCode)
    }
}

struct AlertsTest: Command {
    static let configuration = CommandConfiguration(
        commandName: "test", abstract: "Send a test message from this host to each receiver.",
        discussion: "Exit codes: 0 all have taken it; 1 one hasn't, or there is none.")

    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let paths = options.directories.paths
        let receivers = try StoredAlerts(paths).settings.receivers
        let host = ImageHost.name(paths)
        guard !receivers.isEmpty else {
            throw CommandError(
                "this host knows no receiver of alerts", fix: "mesh apply a file with alerts: on a manager")
        }
        let now = WallTime.current()
        let incident = Incident(
            origin: host, number: UInt64(clamping: now.milliseconds), Trouble(.hostLost, on: host, ""),
            since: now)
        let outcomes = receivers.map { receiver -> (label: String, failure: String?) in
            do throws(AlertDelivery.Failure) {
                try AlertDelivery.send(
                    AlertMessage(incident, isEnd: false, to: receiver, from: host), isTest: true)
                return (receiver.label, nil)
            } catch { return (receiver.label, error.text) }
        }
        let list = outcomes.map {
            JSON.object(["receiver": .text($0), "failure": $1.map { .text($0) } ?? .null])
        }
        return CommandOutput(
            text: options.json
                ? "\(JSON.object(["receivers": .list(list)]))\n"
                : outcomes.map { Table.visible("\($0): \($1 ?? "sent")") + "\n" }.joined(),
            exitCode: outcomes.allSatisfy { $0.failure == nil } ? 0 : 1)
    }
}
