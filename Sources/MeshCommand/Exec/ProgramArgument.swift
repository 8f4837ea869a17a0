// A program in place of a workload, as `mesh ps` lists it below that: a service in another one's network, or a Pod's container.

import HostClient
import Identity
import Workloads

enum ProgramArgument {
    /// The workload and the program that `NAME` or `NAMESPACE/NAME` means; nil where a workload has the name, or no single
    /// program has.
    static func find(_ text: String, in paths: MeshPaths) -> (workload: String, program: String)? {
        guard
            !Instance.directories(in: paths).contains(where: {
                Instance(directory: $0, status: .failure(.gone), paths: paths).isCalled(text)
            })
        else { return nil }
        let name = MeshNames.dashed(text)
        let specs = StoredOrders.specs(in: paths)
        guard ManagedNames.called(name, among: Array(specs.keys)).isEmpty else { return nil }
        let found = specs.flatMap { workload, spec in
            (spec.typed?.programs ?? []).filter {
                [$0.name, "\(workload.namespace)/\($0.name)"].contains(name)
            }
            .map { (workload.description, $0.name) }
        }
        return found.count == 1 ? found[0] : nil
    }
}
