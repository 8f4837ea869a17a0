// The lines that a workload's last instance decided by. They are kept as long as its records, for `mesh explain`.

import Workloads

extension WorkloadConfiguration {
    /// Without commands, variables and files, which may hold secrets.
    package var rights: WorkloadConfiguration {
        var rights = WorkloadConfiguration(workload: workload)
        rights.isNamed = isNamed
        rights.version = version
        rights.calls = calls
        rights.egress = egress
        rights.publishes = publishes
        rights.subscribes = subscribes
        return rights
    }
}

extension MeshPaths {
    /// - Parameter workload: `NAMESPACE/NAME`.
    package func rightsFile(_ workload: String) -> String {
        "\(state)/records/.rights/" + workload.split(separator: "/").joined(separator: ".")
    }
}
