import Identity
import Orders
import Primitives
import Workloads

/// A workload as specified by a file passed to `mesh apply`.
package struct WorkloadToApply {
    /// The spec without the embedded config, which `spec(continuing:)` adds.
    @Boxed package var spec: WorkloadSpec
    @Boxed package var configuration: WorkloadConfiguration
    /// Notes on settings that can't be applied as written, a line each.
    package var notes: [FileLineDiagnostic] = []
    /// For a service from a compose file, the prerequisites for starting it.
    @Boxed package var compose: ComposeWorkload?
    /// Whether health checks are disabled, including the image's own.
    package var isUnchecked = false
    /// Whether a secret or config file that mesh generated for the workload differs from what the applied file now specifies.
    package var hasStaleFiles = false
    /// The names of the volumes that mesh generates for the workload's files, or nil if the workload was read from a deployment order.
    package var generatedVolumes: Set<String>?
    /// The value of the config key `instance-addresses`, if set.
    package var hasInstanceAddresses: Bool?

    package init(
        spec: WorkloadSpec, configuration: WorkloadConfiguration, notes: [FileLineDiagnostic] = [],
        compose: ComposeWorkload? = nil, isUnchecked: Bool = false, hasStaleFiles: Bool = false,
        generatedVolumes: Set<String>? = nil
    ) {
        self.spec = spec
        self.configuration = configuration
        self.notes = notes
        self.compose = compose
        self.isUnchecked = isUnchecked
        self.hasStaleFiles = hasStaleFiles
        self.generatedVolumes = generatedVolumes
    }

    /// The volumes that pin the workload to its home host, as `NAMESPACE/NAME`. Named volumes come first, once per mount,
    /// followed by the implicit volumes that back other mounts.
    package var volumes: [String] {
        let excepted: [Volume.Source] = spec.mounts.compactMap {
            if case .named(let name) = $0.source { .named(name) } else { nil }
        }
        return configuration.namedVolumes { !excepted.contains($0.source) }
            + Set(
                spec.mounts.filter(\.isBackedByImplicitVolume).map { spec.qualifiedName(ofVolume: $0.volume) }
            ).sorted()
    }

    /// The workload's `volumes`, excluding those that mesh generates.
    package var dataVolumes: [String] {
        let generated: [String] = (generatedVolumes ?? []).map(spec.qualifiedName(ofVolume:))
        return volumes.filter { !generated.contains($0) }
    }

    /// A copy of the spec whose `volumes` are only the `dataVolumes`. The data volumes determine which workloads must share a host.
    package var specWithDataVolumes: WorkloadSpec {
        var spec: WorkloadSpec = spec
        spec.volumes = dataVolumes
        return spec
    }
}

extension WorkloadToApply {
    /// - Parameters:
    ///   - source: the file from which the configuration was read.
    ///   - directory: the program's working directory.
    package init(_ configuration: WorkloadConfiguration, source: String, directory: String) {
        var spec: WorkloadSpec = WorkloadSpec(settingsOf: configuration, source: source, directory: directory)
        // Store the keys `init` and `instance-addresses` outside the config that is embedded in the spec, because hosts that run
        // 0.2.0 must be able to read that config.
        var configuration: WorkloadConfiguration = configuration
        if !configuration.images.isEmpty { spec.hasInit = configuration.hasInit }
        let hasInstanceAddresses: Bool? = configuration.hasInstanceAddresses
        (configuration.hasInit, configuration.hasInstanceAddresses) = (nil, nil)
        self.init(spec: spec, configuration: configuration, generatedVolumes: [])
        self.hasInstanceAddresses = hasInstanceAddresses
    }

    /// Returns the spec with the workload's config embedded, which is the form that a deployment order stores. `former` is the
    /// running spec, if any; see `WorkloadSpec.embeddingConfiguration(_:runningSpec:)`.
    package func specWithEmbeddedConfig(runningSpec former: WorkloadSpec?) -> WorkloadSpec {
        spec.embeddingConfiguration(configuration, runningSpec: former)
    }

}
