import Glibc
import HostClient
import HostSupport
import Placement
import Primitives
import SystemIO
import Workloads

/// The alert receivers from the file with `alerts:` that was passed to `mesh apply`.
package struct AlertSettingsToApply {
    package let source: String
    package let receivers: [AlertReceiver]

    package init(source: String, receivers: [AlertReceiver]) {
        self.source = source
        self.receivers = receivers
    }

    /// Returns the line that `mesh apply --diff` prints for the alert settings.
    package func alertReceiverDiffLine(paths: MeshPaths) throws -> String {
        guard try StoredAlerts(paths).settings.receivers != receivers else { return "nothing changes" }
        return "would go to "
            + (receivers.isEmpty ? "nobody" : receivers.map(\.label).joined(separator: ", "))
    }

    /// Stores the alert settings, and waits up to ten seconds for the reachable managers to receive them.
    ///
    /// - Returns: notes for the user.
    package func storeAndAwaitDistribution(directories: MeshDirectories, outcomes: inout WorkloadOutcomes)
        throws
        -> [String]
    {
        var stored: StoredAlerts
        let runner = try RunnerClient.connectOrStart(directories)
        let paths = runner.paths
        let hosts = try DomainHosts(runner)
        try hosts?.waitForFirstHostStatuses()
        var settings = try StoredAlerts(paths).settings
        if settings.receivers != receivers || settings.time.milliseconds == 0 {
            (settings.receivers, settings.time) = (
                receivers, max(WallTime.current(), settings.time + .milliseconds(1))
            )
            // Send the runner a request before writing the settings, because the runner records its most recent client as the
            // author of the change.
            _ = try runner.listInstances()
            try KeyFiles.makeDirectory(paths.alertsDirectory)
            try KeyFiles.writeAtomically(paths.alertSettingsFile, settings.encoded())
        }
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + 10_000
        repeat {
            _ = try runner.listInstances()
            usleep(20_000)
            stored = try StoredAlerts(paths)
        } while (stored.status.settingsTime < settings.time || !stored.status.behind.isEmpty)
            && MonotonicTime.millisecondsExcludingSuspend() < deadline
        guard stored.status.settingsTime >= settings.time, stored.settings.receivers == receivers else {
            throw CommandError(
                "mesh-runner did not load the alerts in \(source), or another host just changed them",
                fix: "see mesh alerts; after an upgrade, restart mesh-runner")
        }
        let summary: String = stored.summary
        outcomes.addAlertsOutcome(
            OutcomeText(
                receivers.isEmpty
                    ? "turned off" : "future alerts go to \(receivers.map(\.label).joined(separator: ", "))",
                json: summary))
        let behind = stored.status.behind.map { "note: \($0) has not received the alert settings yet" }
        return behind
            + stored.alertDeliveryProblems(hosts, isRunning: true).map {
                "note: alerts: \($0.text); \($0.fix)"
            }
            + stored.unmatchedReceiverFilterFindings(runner).map { "warning: alerts: \($0.text); \($0.fix)" }
    }
}
