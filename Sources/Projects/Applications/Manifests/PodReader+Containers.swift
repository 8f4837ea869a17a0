// Reads a Pod's containers. A single container becomes the workload's own program. Several become programs of one workload, and
// share its network and sidecar.

import Primitives
import Workloads

extension PodReader {
    mutating func readContainers(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let containers = value.items
        guard !containers.isEmpty else {
            throw value.errorAtLocation(
                "the Pod has no containers", fix: "add containers: [{name: …, image: …}]")
        }
        guard containers.count > 1 || !firstPrograms.isEmpty else {
            return readFields(of: containers[0], allowedFields: ManifestField.container, at: location.key)
        }
        for item in containers {
            var program = try readContainerAsProgram(item)
            program.needs = initDependencies
            // Restart a Job's containers individually only if `restartPolicy` is `OnFailure`. Otherwise a failed Job is retried
            // as a whole.
            program.restart =
                restartPolicy == "OnFailure" ? .onFailure : isJob ? .never : configuration.restart
            programs.append(program)
        }
    }

    /// Reads `initContainers`. Each container starts once the previous container has succeeded, or has started if it is meant to
    /// keep running.
    mutating func readInitContainers(_ value: ComposeValue) throws(FileLineDiagnostic) {
        for item in value.items {
            var program = try readContainerAsProgram(item)
            program.needs = initDependencies
            program.isHelper = item["restartPolicy"]?.text == "Always"
            program.restart = program.isHelper ? .always : restartPolicy == "Never" ? .never : .onFailure
            // Leave this container out of the sum of the Pod's resource limits, unless it keeps running. An ordinary init
            // container has exited before the other containers start.
            if !program.isHelper { containerLimits.removeLast() }
            firstPrograms.append(program)
        }
    }

    /// The Pod's `restartPolicy`.
    private var restartPolicy: String? { object.pod?["spec"]?["restartPolicy"]?.text }

    private var initDependencies: [WorkloadProgram.ProgramDependency] {
        firstPrograms.last.map {
            [WorkloadProgram.ProgramDependency(name: $0.name, isCompleted: !$0.isHelper)]
        } ?? []
    }

    private mutating func readContainerAsProgram(_ item: ComposeValue) throws(FileLineDiagnostic)
        -> WorkloadProgram
    {
        let count = programs.count + firstPrograms.count
        let given = try item["name"]?.requireString("name") ?? "program-\(count)"
        let name = try item.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.validateProgramName(ProgramName.sanitized(given))
        }
        var reader = self
        reader.findings = []
        reader.probes = KubernetesContainerProbes()
        reader.resources = nil
        reader.configuration.image = ImageSettings()
        reader.configuration.command = []
        reader.configuration.placement.reserve = PlacementSettings.ResourceRequest()
        reader.configuration.limits = ResourceLimits()
        reader.readFields(of: item, allowedFields: ManifestField.container, at: "\(location.key).\(given)")
        reader.probes.expandVariables(reader.variables)
        reader.applyCrossFieldContainerSettings()
        mergeContainerResults(reader)
        var program = WorkloadProgram(name: name, command: reader.configuration.command)
        program.image = reader.configuration.image
        program.user = reader.configuration.user
        program.environment = program.image.environment
        program.directory = program.image.directory.isEmpty ? nil : program.image.directory
        program.image.environment = []
        program.image.directory = ""
        (program.health, program.readiness) = reader.probes.programChecks
        return program
    }

    /// Merges the values that apply to the whole Pod, such as ports and limits, from `reader` into this reader. `reader` has read
    /// one container.
    private mutating func mergeContainerResults(_ reader: PodReader) {
        findings += reader.findings
        files = reader.files
        ports = reader.ports
        workload.hostPaths = reader.workload.hostPaths
        workload.followedImages = reader.workload.followedImages
        if reader.workload.pulling == .always {
            workload.followedImages.append(reader.configuration.image.name)
        }
        configuration.publish = reader.configuration.publish
        let reserve = reader.configuration.placement.reserve
        configuration.placement.reserve.memory += reserve.memory
        configuration.placement.reserve.processors += reserve.processors
        containerLimits.append(reader.configuration.limits)
        configuration.limits = ResourceLimits(together: containerLimits)
    }
}
