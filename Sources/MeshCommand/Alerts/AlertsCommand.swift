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
        commandName: "alerts", abstract: "Show problems on all hosts, and test alert receivers.",
        discussion:
            """
            To set up alerts, run mesh apply on a file with \"mesh: 1\" and a list of alerts: webhooks, \
            ntfy, Slack, Discord or email.
            """,
        subcommands: [AlertsShow.self, AlertsTest.self], defaultSubcommand: AlertsShow.self)
}

struct AlertsShow: Command {
    static let configuration = CommandConfiguration(
        commandName: "show", abstract: "Show current problems and alert receivers.",
        discussion: "Exit codes: 0 no problems; 1 there is a problem, or alerts cannot be sent.")

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let runner = try RunnerClient.connectOrStartIfWorkloadsExist(options.directories.value)
        let hosts = try runner.flatMap { try DomainHosts($0) }
        let alerts = try StoredAlerts(options.directories.paths)
        let troubles = runner == nil ? [] : alerts.status.troubles
        let problem = HostMembership.exclusionOrExpiryFinding(options.directories.paths)
        let findings = alerts.alertDeliveryProblems(hosts, isRunning: runner != nil)
        let exitCode: Int32 = troubles.isEmpty && !findings.contains { $0.state == .bad } ? 0 : 1
        let waiting = alerts.settings.receivers.map { receiver in
            (receiver, alerts.status.ledger.incidents.reduce(0) { $0 + $1.pendingMessageCount(to: receiver) })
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
            return CommandOutput(text: "\(json)\n", exitCode: exitCode).addingFailure(problem)
        }
        if let problem { return CommandOutput(text: "").addingFailure(problem) }
        var lines = troubles.isEmpty ? ["No problems found."] : troubles.map(\.line)
        lines += Set(troubles.map(\.kind.runbook)).sorted().map { "Runbook: \($0)" }
        if StoredAlerts.lacksManagerRights(hosts) {
            lines.append("Alert receivers are visible only on managers (mesh hosts).")
        } else {
            lines.append(
                waiting.isEmpty
                    ? "No alerts are sent; run mesh apply on a file with an alerts: section."
                    : "alerts: \(alerts.summary)")
        }
        lines += waiting.filter { $0.1 > 0 }.map {
            "\($0.label): \($1) \($1 == 1 ? "message waits" : "messages wait")"
        }
        lines += findings.map { "\($0.text); \($0.fix)" }
        return CommandOutput(text: lines.map { Table.sanitized($0) + "\n" }.joined(), exitCode: exitCode)
    }
}

struct AlertsTest: Command {
    static let configuration = CommandConfiguration(
        commandName: "test", abstract: "Send a test message from this host to each receiver.",
        discussion:
            "Exit codes: 0 all receivers accepted the message; 1 delivery failed, or there are no receivers.")

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let receivers = try StoredAlerts(paths).settings.receivers
        let host = ImageServerWorkload.hostNameOrMachineName(paths)
        guard !receivers.isEmpty else {
            throw CommandError(
                "no alert receivers are configured on this host",
                fix: "on a manager, run mesh apply on a file with an alerts: section")
        }
        let now = WallTime.current()
        let incident = AlertIncident(
            origin: host, number: UInt64(clamping: now.milliseconds), AlertCondition(.hostLost, on: host, ""),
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
                : outcomes.map { Table.sanitized("\($0): \($1 ?? "sent")") + "\n" }.joined(),
            exitCode: outcomes.allSatisfy { $0.failure == nil } ? 0 : 1)
    }
}
