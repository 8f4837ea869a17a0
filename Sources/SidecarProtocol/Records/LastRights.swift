// The access rules of a workload's last instance. They are retained as long as its flow records, for `mesh explain`.

import Workloads

extension WorkloadConfiguration {
    /// A copy of the configuration with only its identity and its outbound and channel rules. Commands, variables and files are
    /// omitted, because they may hold secrets.
    package var accessRules: WorkloadConfiguration {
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
    /// Returns the path of the file with the access rules of a workload's last instance.
    ///
    /// - Parameter workload: the workload's name, as `NAMESPACE/NAME`.
    package func accessRulesFile(_ workload: String) -> String {
        "\(state)/records/.rights/" + workload.split(separator: "/").joined(separator: ".")
    }
}
