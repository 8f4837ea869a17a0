// Converts a workload's configuration into a `WorkloadSpec`, the form in which a deployment stores it.

import Identity
import Primitives
import Workloads

extension WorkloadSpec {
    /// Creates a spec with the settings that the runner needs. `embeddingConfiguration(_:runningSpec:)` adds the config itself.
    package init(settingsOf configuration: WorkloadConfiguration, source: String, directory: String) {
        self.init(
            workload: configuration.workload, configuration: [], source: source, directory: directory)
        health = configuration.health
        readiness = configuration.readiness
        restart = configuration.restart
        needs = configuration.needs
        placement = configuration.placement
        schedule = configuration.schedule
        checks = configuration.programs.compactMap { ProgramHealthChecks($0) }
        job.isDeclared =
            configuration.restart == .never
            && !configuration.hasHealthChecksPortsOrSites(placement: configuration.placement)
        keepsLog = configuration.log == nil
    }

    /// Returns this spec with the config embedded, both in binary form and as text. The text is for people and for hosts of
    /// earlier releases.
    ///
    /// - Parameter former: the spec that the programs currently run with, if they switch to the new spec without a restart;
    ///   otherwise nil.
    package func embeddingConfiguration(_ original: WorkloadConfiguration, runningSpec former: WorkloadSpec?)
        -> WorkloadSpec
    {
        var (spec, configuration) = (self, original)
        // Clear the placement settings, because the spec stores them separately from the config.
        configuration.placement = PlacementSettings()
        spec.compiled = configuration.encoded()
        spec.hasHTTPPorts = !configuration.httpPorts.isEmpty
        spec.needsWideSyntax = configuration.needsExtendedHTTPSyntax
        spec.namesPools = !configuration.namedPools.isEmpty
        spec.configuration =
            Array(ConfigYAMLWriter.configFileText(configuration).utf8) + (former?.saltLine ?? [])
        spec.statedLaunchVersion = former?.launchVersion ?? hashOfRestartSettings(original)
        return spec
    }

    /// A hash of the canonical form of all settings that need a restart to change.
    private func hashOfRestartSettings(_ configuration: WorkloadConfiguration) -> UInt64 {
        var fixed = configuration
        let plain = WorkloadConfiguration(workload: configuration.workload)
        for key in ConfigurationKey.all where !key.requiresRestart && key.name != "names" {
            key.copy(plain, &fixed)
        }
        var launch = WorkloadSpec(
            workload: workload, configuration: fixed.encoded(), source: "", directory: directory)
        launch.environment = environment
        launch.preparation = preparation
        launch.files = files
        launch.environment += configuration.httpProgramPorts.sorted().map { "\($0)/http" }
        launch.environment += configuration.namedPools.isEmpty ? [] : ["names pools"]
        launch.environment += projectDirectories.map(\.digest)
        launch.environment += runsAsProcessOne ? [MeshPaths.processOneName] : []
        if let first = instanceAddressInfo(forSlot: 0, on: "host") {
            launch.environment.append(first.encoded.hex)
        }
        return launch.versionHash(restartCount: schedule.isSet ? 1 : 0)
    }
}
