// Reads the alert settings and the alert status that are stored on this host, and checks them for problems.

import AgentLogic
import Glibc
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

package struct StoredAlerts {
    package let settings: AlertSettings
    package let status: AlertStatus

    package init(_ paths: MeshPaths) throws(CommandError) {
        guard access(paths.alertsDirectory, R_OK | X_OK) == 0 || errno == ENOENT else {
            throw CommandError(
                "cannot read \(paths.alertsDirectory): \(errorText(errno))",
                fix: "run this as the user who owns the directory")
        }
        func readAlertFile(_ file: String) -> [UInt8]? {
            FileBytes.read(file, limit: Limits.alertFileBytesMaximum)
        }
        settings =
            readAlertFile(paths.alertSettingsFile).flatMap(AlertSettings.init(canonical:)) ?? AlertSettings()
        status = readAlertFile(paths.alertStatusFile).flatMap(AlertStatus.init(canonical:)) ?? AlertStatus()
    }

    /// Writes alert conditions to a file that the runner reads, unless the file is up to date. Errors are ignored, because the
    /// next periodic check writes the file again.
    package static func writeAlertConditions(
        _ troubles: [AlertCondition], to file: String, _ paths: MeshPaths
    ) {
        let bytes: [UInt8] = CBOR.array(troubles.map(\.item)).encoded()
        guard FileBytes.read(file, limit: bytes.count + 1) != bytes else { return }
        try? KeyFiles.makeDirectory(paths.alertsDirectory)
        try? KeyFiles.writeAtomically(file, bytes)
    }

    /// Returns whether this host is in a domain, but has no key that may sign deployments of all workloads. A manager host has
    /// such a key.
    package static func lacksManagerRights(_ hosts: DomainHosts?) -> Bool {
        hosts.map { $0.key?.certificate.contents.names.contains(.everything) != true } ?? false
    }

    /// Returns the problems that prevent alerts from being sent, now or after the loss of a host.
    package func alertDeliveryProblems(_ hosts: DomainHosts?, isRunning: Bool) -> [CheckFinding] {
        guard !settings.receivers.isEmpty else { return [] }
        guard isRunning else {
            return [
                .error(
                    "alerts", "mesh-runner isn't running, so this host sends no alerts",
                    fix: "run mesh ps to start it; to see why it exited: systemctl status mesh-runner")
            ]
        }
        guard !StoredAlerts.lacksManagerRights(hosts) else {
            return [
                .note(
                    "alerts", "this host is not a manager, so its own alerts aren't sent",
                    fix: "apply them on a manager")
            ]
        }
        var found = settings.receivers.compactMap { receiver in
            status.failures[receiver.id].map {
                CheckFinding.error("alerts", "\(receiver.label): \($0)", fix: "try mesh alerts test")
            }
        }
        if !ProgramSearch.hasCurl {
            found.append(
                .error("alerts", "this host can't send alerts without curl", fix: "as root: apt install curl")
            )
        }
        if status.senders.count == 1, status.behind.isEmpty,
            (try? hosts?.allHosts().count(where: \.isAlive)) ?? 0 > 1
        {
            found.append(
                .note(
                    "alerts", "only \(status.senders[0]) can send alerts, so its loss would go unreported",
                    fix: "promote another host that runs this release: mesh hosts promote NAME"))
        }
        return found
    }

    /// Returns a finding for each name in a receiver's `for:` filter that matches no workload. Such a name selects no alerts.
    package func unmatchedReceiverFilterFindings(_ runner: RunnerClient) -> [CheckFinding] {
        let scopes = [DomainHosts(own: runner), try? DomainHosts(runner)].compactMap { $0 }
        let names =
            scopes.flatMap { (try? $0.placedWorkloads().works.map(\.workload)) ?? [] }
            + scopes.flatMap { (try? $0.allHosts().flatMap(\.hostStatus.details.own)) ?? [] }
        return settings.receivers.flatMap { receiver in
            receiver.names.filter { filter in
                !names.contains { AlertReceiver.matchesWorkloadPattern(filter, workload: $0) }
            }
            .map {
                .error(
                    "alerts", "\(receiver.label): for: \($0) matches no workload",
                    fix: "write a project or a workload as mesh ps shows it, such as shop or shop/web")
            }
        }
    }

    /// Returns the alert findings for `mesh check`.
    package static func findings(_ paths: MeshPaths) -> [CheckFinding] {
        guard let alerts = try? StoredAlerts(paths), !alerts.settings.receivers.isEmpty else { return [] }
        let runner = try? RunnerClient(paths)
        let found =
            alerts.alertDeliveryProblems(runner.flatMap { try? DomainHosts($0) }, isRunning: runner != nil)
            + (runner.map(alerts.unmatchedReceiverFilterFindings) ?? [])
        return found.isEmpty ? [.ok("alerts", alerts.summary)] : found
    }

    package var summary: String {
        guard !settings.receivers.isEmpty else { return "none are sent" }
        return settings.receivers.map(\.label).joined(separator: ", ")
            + (status.senders.count > 1 ? "; sent by one of \(status.senders.joined(separator: ", "))" : "")
    }
}

extension AlertCondition {
    /// The alert as a line of a list.
    package var line: String { Table.sanitized("\(title)\(name.isEmpty ? "" : " on \(host)"): \(text)") }
}

extension AlertReceiver {
    /// The receiver's host and port; nil if its address doesn't specify them.
    package var endpoint: (host: String, port: UInt16)? {
        let ports: [String: UInt16] = ["http": 80, "https": 443, "smtp": 25, "smtps": 465]
        var (host, port) = (server[...], ports[address.prefix { $0 != ":" }.lowercased()])
        if let colon = host.lastIndex(of: ":"), !host.hasSuffix("]") {
            (host, port) = (host[..<colon], UInt16(host[host.index(after: colon)...]))
        }
        guard let port, port > 0, !host.isEmpty else { return nil }
        return (String(host.filter { $0 != "[" && $0 != "]" }), port)
    }
}
