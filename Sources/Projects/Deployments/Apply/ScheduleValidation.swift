// Validates and reports the schedules of applied workloads.

import Glibc
import HostClient
import HostSupport
import Orders
import Primitives
import SystemIO
import Workloads

package enum ScheduleValidation {
    private static let zones = "/usr/share/zoneinfo"

    /// Throws if the config names a time zone that this host doesn't know, which the C library would silently treat as UTC.
    static func validateTimeZone(of configuration: WorkloadConfiguration, in source: String)
        throws(CommandError)
    {
        guard let trouble = timeZoneError(of: configuration) else { return }
        throw CommandError(
            "\(source): \(configuration.workload): \(trouble.what)", fix: trouble.fix, exitCode: 2)
    }

    /// Returns an error if the config names a time zone that this host doesn't know, or nil otherwise.
    package static func timeZoneError(of configuration: WorkloadConfiguration) -> ConfigurationError? {
        let named = [configuration.schedule.zone, configuration.placement.update.zone].compactMap { $0 }
        guard
            let zone = named.first(where: {
                $0 != "UTC" && FileStatus("\(zones)/\($0)")?.isDirectory != false
            })
        else { return nil }
        let parts = zone.split(separator: "/")
        let directory = parts.count > 1 ? "/\(parts[0])" : ""
        let known = FileBytes.entryNames(inDirectory: zones + directory)
        let near = SpellingSuggestions.closestMatch(to: String(parts[parts.count - 1]), in: known)
        return ConfigurationError(
            "unknown time zone \(zone)",
            fix: near.map { "did you mean \(directory.dropFirst())\(directory.isEmpty ? "" : "/")\($0)?" }
                ?? (known.isEmpty && FileBytes.entryNames(inDirectory: zones).isEmpty
                    ? "install tzdata, or use UTC"
                    : "use a name such as Europe/Berlin; see \(zones) for all names"))
    }

    /// Returns the outcome that `mesh apply` prints for a scheduled workload, or nil for a workload without a schedule.
    static func nextScheduledRunText(for spec: WorkloadSpec, runner: RunnerClient) throws(CommandError)
        -> OutcomeText?
    {
        guard spec.schedule.isSet else { return nil }
        let kept = try runner.listInstances().first { $0.workload == spec.workload }
        return HumanReadable.duration(until: kept?.nextRun).map {
            OutcomeText("scheduled, next run in \($0)", json: "runs next in \($0)")
        }
            ?? OutcomeText(
                "applied, but won't run, because its schedule matches no future time",
                json: "is applied, but has no scheduled run")
    }
}
