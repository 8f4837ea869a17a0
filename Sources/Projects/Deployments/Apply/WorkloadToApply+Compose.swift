// Converts a workload of a compose file or manifest to a spec for the runner.

import Applications
import ConfigFiles
import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import Workloads

extension WorkloadToApply {
    /// - Parameters:
    ///   - name: the workload's name in the file, for error messages.
    ///   - way: advice on how to shorten the settings, appended to the error if they are too large.
    init(
        _ workload: ComposeWorkload, called name: String, source: String, directory: String, way: String
    ) throws(ConfigurationFailure) {
        let count = ConfigYAMLWriter.configFileText(workload.configuration).utf8.count
        guard count <= Limits.configurationBytesMaximum else {
            throw ConfigurationFailure(
                file: workload.file,
                problems: [
                    ConfigurationProblem(
                        line: workload.line, "\(name) has \(count) bytes of settings",
                        fix: "keep them within \(Limits.configurationBytesMaximum)\(way)")
                ])
        }
        self.init(workload.configuration, source: source, directory: directory)
        spec.preparation.limits = workload.limits
        generatedVolumes = Set(workload.files.map(\.name))
        let isJob: Bool = workload.job.isDeclared || workload.forbidsRestart && spec.job.isDeclared
        spec.job = workload.job
        spec.job.isDeclared = isJob
        spec.labels = workload.labels
        spec.networks = workload.networks
        if let timeout = workload.stopTimeout { spec.stopTimeout = timeout }
        compose = workload
        isUnchecked = workload.isUnchecked
        var inputs: [String: PersistentStandardInput] = [:]
        for service in workload.services {
            inputs[workload.members.isEmpty ? "" : service.configuration.workload.name] = service.openInput
        }
        spec.environment += [PersistentStandardInput.environmentEntry(for: inputs)].compactMap { $0 }
    }

    mutating func setComposeOrigin(in project: ComposeProjectIdentity) {
        spec.composeOrigin = ComposeOrigin(
            project: project,
            services: (compose?.services ?? []).map {
                ComposeOrigin.Service(name: $0.service, containerName: $0.containerName)
            })
    }
}
