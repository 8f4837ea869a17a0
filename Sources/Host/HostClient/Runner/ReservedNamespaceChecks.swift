// Guards the namespace `mesh`, which is reserved for mesh's own workloads. Normally every host may run those workloads, and their
// deployments aren't encrypted. Releases up to 0.2.0 allowed users' projects in that namespace; such projects are listed so that
// they can be removed.

import Applications
import HostSupport
import Identity
import Orders
import Workloads

package enum ReservedNamespaceChecks {
    private static let risk = "every host may run its workloads, and read their secrets and data"

    /// Returns a problem for each file that uses the reserved namespace.
    package static func namespaceViolations(in workloads: [WorkloadToApply]) -> [ConfigurationProblem] {
        var files: Set<String> = []
        return workloads.map(\.spec).filter {
            IdentityPattern.meshOwn.matches($0.workload) && files.insert($0.source).inserted
        }.map { spec in
            ConfigurationProblem(
                file: spec.source, line: 1,
                ConfigurationError(
                    "\(spec.workload) is in the reserved namespace mesh: \(risk)",
                    fix:
                        "choose another namespace with name: in a compose file, namespace: "
                        + "in other files, or -p NAME"
                ))
        }
    }

    /// Returns the workloads that users have deployed in the reserved namespace `mesh`. A workload counts as mesh's own if it has
    /// no source file, or if it exists to open another workload's published ports (a port relay).
    ///
    /// - Parameter sources: the source file of each workload.
    package static func userWorkloadsInNamespace(sourceFiles sources: [WorkloadName: String]) -> Set<
        WorkloadName
    > {
        let found = sources.filter { IdentityPattern.meshOwn.matches($0.key) && $0.value.hasPrefix("/") }
        return found.isEmpty ? [] : Set(found.keys).subtracting(sources.keys.map(\.portRelay))
    }

    package static func userWorkloadsInNamespace(among works: [DeployedWorkloadList.PlacedWorkload]) -> Set<
        WorkloadName
    > {
        userWorkloadsInNamespace(sourceFiles: Dictionary(works.map { ($0.workload, $0.source) }) { $1 })
    }

    /// Returns the `mesh check` finding about users' workloads in the reserved namespace.
    package static func findings(_ paths: MeshPaths) -> [CheckFinding] {
        let specs = DeploymentOrderDiskReader.specs(in: paths).filter {
            $0.value.decodedConfiguration?.isPortRelay != true
        }
        let names = userWorkloadsInNamespace(sourceFiles: specs.mapValues(\.source)).sorted().map(
            \.description)
        guard !names.isEmpty else { return [] }
        return [
            .error(
                "names", "\(names.joined(separator: ", ")): the namespace mesh is reserved, and \(risk)",
                fix:
                    "mesh rm 'mesh/*', change the secrets, and apply it under another name; mesh volume backup and"
                    + " mesh volume restore carry its volumes over")
        ]
    }
}

extension WorkloadName {
    /// Returns whether listings omit this workload because it is a system workload, in the reserved namespace `mesh`.
    ///
    /// - Parameter intruders: the workloads that users have deployed in the reserved namespace. These stay visible.
    package func isHiddenSystemWorkload(userWorkloads intruders: Set<WorkloadName>) -> Bool {
        IdentityPattern.meshOwn.matches(self) && !intruders.contains(self)
    }
}
