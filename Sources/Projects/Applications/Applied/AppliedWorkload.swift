import Identity
import Orders
import Primitives
import Workloads

/// A workload as a file specifies it.
package struct AppliedWorkload {
    /// Without the config, until `spec` puts that in.
    @Boxed package var spec: WorkloadSpec
    @Boxed package var configuration: WorkloadConfiguration
    /// Notes on settings that can't be applied as written, a line each.
    package var notes: [FileNote] = []
    /// The prerequisites for starting a service of a compose file.
    @Boxed package var compose: ComposeWorkload?
    /// Disables health checks, including the image's own.
    package var isUnchecked = false
    /// A secret or config that mesh has written for it has another content than the file gives it now.
    package var hasStaleFiles = false
    /// The names of the volumes that mesh writes for its files; nil for a workload that was read from an order.
    package var generatedVolumes: Set<String>?
    /// The key `instance-addresses`.
    package var hasInstanceAddresses: Bool?

    package init(
        spec: WorkloadSpec, configuration: WorkloadConfiguration, notes: [FileNote] = [],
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

    /// The volumes that hold it on its home, as `NAMESPACE/NAME`: named ones once for each mount, then those of other mounts.
    package var volumes: [String] {
        let excepted: [Volume.Source] = spec.mounts.compactMap {
            if case .named(let name) = $0.source { .named(name) } else { nil }
        }
        return configuration.namedVolumes { !excepted.contains($0.source) }
            + Set(spec.mounts.filter(\.isRedirected).map { spec.title(ofVolume: $0.volume) }).sorted()
    }

    /// The same without those that mesh writes.
    package var dataVolumes: [String] {
        let generated: [String] = (generatedVolumes ?? []).map(spec.title(ofVolume:))
        return volumes.filter { !generated.contains($0) }
    }

    /// The spec with only the volumes that tie it to other workloads.
    package var specWithDataVolumes: WorkloadSpec {
        var spec: WorkloadSpec = spec
        spec.volumes = dataVolumes
        return spec
    }
}

extension AppliedWorkload {
    /// - Parameters:
    ///   - source: the file that it was read from.
    ///   - directory: in which the program begins.
    package init(_ configuration: WorkloadConfiguration, source: String, directory: String) {
        var spec: WorkloadSpec = WorkloadSpec(settingsOf: configuration, source: source, directory: directory)
        // The order has `init` and `instance-addresses` beside the config, which hosts of 0.2.0 read too.
        var configuration: WorkloadConfiguration = configuration
        if !configuration.images.isEmpty { spec.hasInit = configuration.hasInit }
        let hasInstanceAddresses: Bool? = configuration.hasInstanceAddresses
        (configuration.hasInit, configuration.hasInstanceAddresses) = (nil, nil)
        self.init(spec: spec, configuration: configuration, generatedVolumes: [])
        self.hasInstanceAddresses = hasInstanceAddresses
    }

    /// The spec as an order carries it. See `WorkloadSpec.embedding(_:continuing:)`.
    package func spec(continuing former: WorkloadSpec?) -> WorkloadSpec {
        spec.embedding(configuration, continuing: former)
    }

}
