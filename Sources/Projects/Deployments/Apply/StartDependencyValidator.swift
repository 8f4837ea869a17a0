// The dependencies of applied workloads on each other, and on workloads that are already managed.

import Applications
import HostClient
import HostSupport
import Identity
import Images
import Workloads

package struct StartDependencyValidator {
    /// A note for each dependency that no known workload satisfies yet.
    package private(set) var notes: [String] = []

    /// Checks the dependencies, and throws if a workload could never start.
    package init(_ applied: [WorkloadToApply], in paths: MeshPaths) throws(CommandError) {
        var specs = DeploymentOrderDiskReader.specs(in: paths)
        for workload in applied { specs[workload.spec.workload] = workload.spec }
        if let circle = StartDependency.findDependencyCycle(in: specs.mapValues(\.needs)) {
            let way = (circle + [circle[0]]).map(\.description).joined(separator: " needs ")
            throw CommandError(
                "dependency cycle: \(way)", fix: "remove one of these dependencies",
                exitCode: 2)
        }
        for spec in applied.map(\.spec) {
            for need in spec.needs {
                guard let other = specs[need.workload] else {
                    notes.append(
                        "\(spec.source): note: \(spec.workload) waits \(need.waitingPhrase), "
                            + "which is not defined in these files or in any applied earlier")
                    continue
                }
                if need.condition == .healthy, !other.isOutline, other.health == nil, other.checks.isEmpty,
                    !applied.contains(where: {
                        $0.spec.workload == need.workload && $0.configuration.hasChecks
                    }),
                    !StartDependencyValidator.isImageMissing(need.workload, applied, paths)
                {
                    let isService = applied.contains {
                        $0.spec.workload == need.workload && $0.compose != nil
                    }
                    throw StartDependencyValidator.dependencyError(
                        spec, need, "that workload has no health check",
                        "add \(isService ? "healthcheck: to it in" : "health: to") \(other.source)")
                }
                if need.condition == .completed, other.restart == .always {
                    throw StartDependencyValidator.dependencyError(
                        spec, need, "that workload is restarted whenever it exits",
                        "add restart: on-failure to \(other.source)")
                }
            }
        }
    }

    /// Returns whether the workload's image isn't on this host yet, so that it is unknown whether the image has a health check.
    private static func isImageMissing(
        _ name: WorkloadName, _ applied: [WorkloadToApply], _ paths: MeshPaths
    ) -> Bool {
        let image = applied.first { $0.spec.workload == name }?.configuration.image.name ?? ""
        guard !image.isEmpty, let name = try? ContainerImageName(parsing: image) else { return false }
        return ImageStore(paths: paths).image(name) == nil
    }

    private static func dependencyError(
        _ spec: WorkloadSpec, _ need: StartDependency, _ why: String, _ fix: String
    )
        -> CommandError
    {
        CommandError(
            "\(spec.source): \(spec.workload) waits \(need.waitingPhrase), but \(why)", fix: fix, exitCode: 2)
    }
}
