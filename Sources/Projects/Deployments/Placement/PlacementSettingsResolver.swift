// Derives a spec's placement and host requirements from its config.

import Applications
import HostSupport
import Identity
import Workloads

package enum PlacementSettingsResolver {
    /// Returns the workloads with their placement settings and host requirements filled in.
    ///
    /// - Parameter host: the only host that may run the workloads, or nil to allow any host that their files permit.
    package static func fillInPlacementSettings(of workloads: [WorkloadToApply], restrictedTo host: String?)
        throws
        -> [WorkloadToApply]
    {
        guard host.map(WorkloadName.isDNSLabel) != false else {
            throw CommandError("\(host ?? "") is not a valid host name", fix: "see mesh hosts", exitCode: 2)
        }
        return try workloads.map { applied in
            var workload = applied
            let configuration = workload.configuration
            try ScheduleValidation.validateTimeZone(of: configuration, in: workload.spec.source)
            // For a workload with a state store, stop the old instance before starting its replacement. The state is stored on
            // the host where the workload runs, and an instance started on another host wouldn't have the state yet.
            if configuration.hasState { workload.spec.placement.endsFirst = true }
            if let host {
                workload.spec.placement.conditions.append(
                    PlacementSettings.HostConstraint(label: "host", value: host, isWanted: true))
            }
            workload.spec.volumes = workload.volumes
            if configuration.image.name.isEmpty {
                workload.spec.programs =
                    ([configuration.command] + configuration.programs.filter { !$0.hasImage }.map(\.command))
                    .compactMap(\.first)
            }
            return workload
        }
    }
}
