// Resolves an argument that names one program of a multi-program workload. Such a program is a service that shares another
// service's network, or a container of a Pod. `mesh ps` lists it below its workload.

import HostClient
import Identity
import Workloads

enum ProgramNameResolver {
    /// Returns the workload and the program that `NAME` or `NAMESPACE/NAME` refers to. Returns nil if a workload has that name,
    /// or if no program or several programs have it.
    static func findWorkloadAndProgram(named text: String, in paths: MeshPaths) -> (
        workload: String, program: String
    )? {
        guard
            !Instance.allInstanceDirectories(in: paths).contains(where: {
                Instance(directory: $0, status: .failure(.gone), paths: paths).matchesName(text)
            })
        else { return nil }
        let name = MeshDNSNames.replacingUnderscores(text)
        let specs = DeploymentOrderDiskReader.specs(in: paths)
        guard ManagedNames.matching(name, among: Array(specs.keys)).isEmpty else { return nil }
        let found = specs.flatMap { workload, spec in
            (spec.decodedConfiguration?.programs ?? []).filter {
                [$0.name, "\(workload.namespace)/\($0.name)"].contains(name)
            }
            .map { (workload.description, $0.name) }
        }
        return found.count == 1 ? found[0] : nil
    }
}
