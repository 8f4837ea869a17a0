// The alert settings and their status, as this host's runner keeps them, and a change of them by `mesh apply`.

import Glibc
import Placement
import Primitives
import SidecarProtocol
import SystemIO

struct StoredAlerts {
    let settings: AlertSettings
    let status: AlertStatus

    init(_ paths: MeshPaths) throws(Complaint) {
        guard access(paths.alertsFolder, R_OK | X_OK) == 0 || errno == ENOENT else {
            throw Complaint(
                "\(paths.alertsFolder) can't be read: \(errorText(errno))",
                fix: "run this as the user whose mesh it is")
        }
        func read(_ file: String) -> [UInt8]? { FileBytes.read(file, limit: Limits.alertFileBytesMaximum) }
        settings = read(paths.alertSettingsFile).flatMap(AlertSettings.init(canonical:)) ?? AlertSettings()
        status = read(paths.alertStatusFile).flatMap(AlertStatus.init(canonical:)) ?? AlertStatus()
    }

    /// Whether this host is in a domain, and no manager of it.
    static func isWithoutRight(_ hosts: DomainHosts?) -> Bool {
        hosts.map { $0.key?.certificate.contents.names.contains(.everything) != true } ?? false
    }

    /// What keeps alerts from being sent, now or after the loss of a host.
    func findings(_ hosts: DomainHosts?, isRunning: Bool) -> [Finding] {
        guard !settings.receivers.isEmpty else { return [] }
        guard isRunning else {
            return [
                .bad(
                    "alerts", "mesh-runner doesn't run, so this host sends none",
                    fix: "mesh apply the file of the alerts")
            ]
        }
        guard !StoredAlerts.isWithoutRight(hosts) else {
            return [
                .note(
                    "alerts", "this host is no manager, so its own alerts aren't sent",
                    fix: "apply them on a manager")
            ]
        }
        var found = settings.receivers.compactMap { receiver in
            status.failures[receiver.id].map {
                Finding.bad("alerts", "\(receiver.label): \($0)", fix: "try mesh alerts test")
            }
        }
        if !AlertDelivery.hasCurl {
            found.append(
                .bad("alerts", "this host can't send any without curl", fix: "as root: apt install curl"))
        }
        if status.senders.count == 1, status.behind.isEmpty,
            (try? hosts?.all().count(where: \.isAlive)) ?? 0 > 1
        {
            found.append(
                .note(
                    "alerts", "only \(status.senders[0]) can send them, so its loss would go unreported",
                    fix: "make another host with this release a manager: mesh hosts promote NAME"))
        }
        return found
    }

    /// The names of `for` that match no workload, and so let no alert through.
    func emptyFilters(_ runner: RunnerClient) -> [Finding] {
        let scopes = [DomainHosts(own: runner), try? DomainHosts(runner)].compactMap { $0 }
        let names =
            scopes.flatMap { (try? $0.placed().works.map(\.workload)) ?? [] }
            + scopes.flatMap { (try? $0.all().flatMap(\.hostStatus.details.own)) ?? [] }
        return settings.receivers.flatMap { receiver in
            receiver.names.filter { filter in !names.contains { AlertReceiver.filter(filter, matches: $0) } }
                .map {
                    .bad(
                        "alerts", "\(receiver.label): for: \($0) matches no workload",
                        fix: "write a project or a workload as mesh ps shows it, such as shop or shop/web")
                }
        }
    }

    /// For `mesh check`.
    static func findings(_ paths: MeshPaths) -> [Finding] {
        guard let alerts = try? StoredAlerts(paths), !alerts.settings.receivers.isEmpty else { return [] }
        let runner = try? RunnerClient(paths)
        let found =
            alerts.findings(runner.flatMap { try? DomainHosts($0) }, isRunning: runner != nil)
            + (runner.map(alerts.emptyFilters) ?? [])
        return found.isEmpty ? [.ok("alerts", alerts.summary)] : found
    }

    var summary: String {
        guard !settings.receivers.isEmpty else { return "none are sent" }
        return settings.receivers.map(\.label).joined(separator: ", ")
            + (status.senders.count > 1 ? "; sent by one of \(status.senders.joined(separator: ", "))" : "")
    }
}

/// The file with `alerts:` among those that are applied.
struct AppliedAlerts {
    let source: String
    let receivers: [AlertReceiver]

    /// Before anything is changed.
    func refuse(_ place: PlaceOptions, isTrial: Bool) throws {
        guard let runner = isTrial ? try RunnerClient.ofKept(place) : try RunnerClient.started(place),
            StoredAlerts.isWithoutRight(try DomainHosts(runner, begins: !isTrial))
        else { return }
        throw Complaint(
            "alerts are the whole domain's, and this host is no manager; nothing was changed",
            fix: OperatingHosts.advice(runner.paths, or: "mesh trust operator-key"))
    }

    /// Waits until the living managers have them.
    ///
    /// - Returns: notes.
    func carryOut(_ place: PlaceOptions, isTrial: Bool, _ outcomes: inout ManagedOutcomes) throws -> [String]
    {
        var stored = try StoredAlerts(place.paths)
        let isSame = stored.settings.receivers == receivers
        guard !isTrial else {
            let list = receivers.isEmpty ? "nobody" : receivers.map(\.label).joined(separator: ", ")
            outcomes.add(alerts: isSame ? "nothing changes" : "would go to \(list)")
            return []
        }
        let runner = try RunnerClient.started(place)
        let (paths, hosts) = (runner.paths, try DomainHosts(runner))
        try hosts?.waitUntilHeard()
        var settings = try StoredAlerts(paths).settings
        if settings.receivers != receivers || settings.time.milliseconds == 0 {
            (settings.receivers, settings.time) = (
                receivers, max(WallTime.current(), settings.time + .milliseconds(1))
            )
            // The runner takes the last client for the author.
            _ = try runner.list()
            try KeyFiles.makeFolder(paths.alertsFolder)
            try KeyFiles.replace(paths.alertSettingsFile, settings.encoded())
        }
        let deadline = monotonicMilliseconds() + 10_000
        repeat {
            _ = try runner.list()
            usleep(20_000)
            stored = try StoredAlerts(paths)
        } while (stored.status.settingsTime < settings.time || !stored.status.behind.isEmpty)
            && monotonicMilliseconds() < deadline
        guard stored.status.settingsTime >= settings.time, stored.settings.receivers == receivers else {
            throw Complaint(
                "mesh-runner doesn't follow the alerts of \(source), or another host has just changed them",
                fix: "see mesh alerts; after an upgrade, restart mesh-runner")
        }
        outcomes.add(alerts: stored.summary)
        let behind = stored.status.behind.map { "note: \($0) hasn't got the alerts yet" }
        return behind + stored.findings(hosts, isRunning: true).map { "note: alerts: \($0.text); \($0.fix)" }
            + stored.emptyFilters(runner).map { "warning: alerts: \($0.text); \($0.fix)" }
    }
}
