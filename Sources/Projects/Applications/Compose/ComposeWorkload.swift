// The workload made from a compose service or a Kubernetes object, and the prerequisites of its start.

import Identity
import Primitives
import Workloads

package struct ComposeWorkload: Sendable {
    /// The policy for when the service's image is pulled.
    package enum PullPolicy: String, Hashable, Sendable {
        case whenMissing
        case always
        case never
        /// Build the image instead of pulling it, even if the image already exists.
        case builds
    }

    /// A secret or config that mesh stores as a single-file volume, because it isn't a file on the host or specifies an owner or mode.
    package struct SecretOrConfigFile: Hashable, Sendable {
        package enum Content: Hashable, Sendable {
            case text(String)
            /// The content of the file at this path.
            case copy(String)
            /// The complete output of this command.
            case output(SecretCommand)
        }

        /// The volume's name.
        package let name: String
        package let content: Content
        /// The file's owner in the image's ids, such as `999:999`, or nil for root.
        package var owner: String?
        package var mode: UInt32 = 0o444
    }

    /// A directory or file on the host that the service mounts, and that must exist.
    package struct MountedHostPath: Hashable, Sendable {
        package let path: String
        /// Whether a directory is created if the path doesn't exist, as Docker does.
        package let isMade: Bool
        package let file: String
        package let line: Int
    }

    /// A service whose volumes this service inherits through `volumes_from`.
    package struct VolumesFromSource: Hashable, Sendable {
        package let workload: WorkloadName
        package let isReadOnly: Bool
    }

    /// A volume that a service's image declares. The volume is given a name because several services share it.
    package struct ImageVolume: Hashable, Sendable {
        package let owner: WorkloadName
        package let target: String

        package init(owner: WorkloadName, target: String) {
            self.owner = owner
            self.target = target
        }

        /// The volume's name, formed from the name of the `owner` workload and the mount path, such as `db_var_lib_data`.
        package var name: String {
            let location = String(target.map { $0.isASCII && ($0.isLetter || $0.isNumber) ? $0 : "_" })
            return owner.name + (location.hasPrefix("_") ? location : "_" + location)
        }
    }

    /// The service's name in the compose file, or a Kubernetes object's kind and name, such as `Deployment/web`.
    package let service: String
    package let file: String
    package let line: Int
    @Boxed package var configuration: WorkloadConfiguration
    /// How long the service may take to stop, or nil if the file doesn't specify it.
    package var stopTimeout: MonotonicTime.Duration?
    package var limits: [PreLaunchSetup.Limit] = []
    package var job = JobSettings()
    package var openInput: PersistentStandardInput?
    /// The value of `container_name`, if set.
    package let containerName: String?
    /// Whether the file explicitly disables restarts, as opposed to relying on compose's default of no restarts.
    package var forbidsRestart = false
    /// The host directories and files that are mounted into the container.
    package var hostPaths: [MountedHostPath] = []
    package var files: [SecretOrConfigFile] = []
    /// The service's labels and those that mesh adds, each as `NAME=value`. Empty unless the project uses the Docker API.
    package var labels: [String] = []
    /// The paths of the secrets and configs that are mounted directly from files on the host.
    package var grantedPaths: [String] = []
    /// The services whose volumes this service inherits through `volumes_from`, directly or indirectly.
    package var volumeSources: [VolumesFromSource] = []
    /// Whether another service inherits this service's volumes through `volumes_from`.
    package var sharesVolumes = false
    /// The image-declared volumes that the service shares or inherits. Known only once the images have been pulled.
    package var imageVolumes: [ImageVolume] = []
    @Boxed package var build: ComposeBuild?
    package var pulling = PullPolicy.whenMissing
    /// The images that are pulled again at each apply, if they came from a registry.
    package var followedImages: [String] = []
    /// Warnings about the settings and data that the service will run without.
    package var warnings: [String] = []
    /// Whether health checks are disabled, including the image's own.
    package var isUnchecked = false
    /// The services that share this service's network namespace, starting with this service. Each becomes a program of the
    /// workload. Empty if the namespace isn't shared.
    package var members: [ComposeWorkload] = []
    package var networks: [ComposeNetworkMembership] = []
    /// The mesh settings (`x-mesh` keys) that the service doesn't set itself, but inherits from the compose file's top level or
    /// from a volume. An inherited setting other than `pause` applies only if the service has data.
    package var inheritedKeys: Set<String> = []
    /// The Kubernetes StatefulSet that the workload belongs to, as `NAMESPACE/NAME`, if the set's members start in parallel. Nil
    /// if they start in a fixed sequence, which already makes them update one at a time.
    package var parallelSet: String?
    /// The access rules (`calls` entries) that let the workload's instances connect to each other. The rules take effect once
    /// each instance has its own address, and only if the workload is a server.
    package var ownCalls: [WorkloadConfiguration.OutboundAccessRule] = []
    /// The DNS names that resolve to a list of the workload's instances. Each entry is a name's part before the first dot, or a
    /// wildcard for all names. See `InstanceAddressAndDNSInfo.listNames`.
    package var listNames: [String] = []

    init(_ entry: ComposeValue.Entry, _ name: WorkloadName) {
        service = entry.key
        file = entry.value.source.path
        line = entry.line
        containerName = entry.value["container_name"]?.text
        configuration = WorkloadConfiguration(workload: name)
    }
}

/// A service's `build:` settings, translated for `buildah build`.
package struct ComposeBuild: Hashable, Sendable {
    /// The build context: a directory, or the URL of a repository.
    package var context: String
    /// Additional command-line options. An option's value, if any, is the next element.
    package var options: [String] = []
    /// The Dockerfile's path, either absolute or within the repository, or nil for the default name.
    package var dockerfile: String?
    /// The Dockerfile's text, if it is given inline instead of as a file.
    package var inline: String?
    /// The stage to build, or empty for the last stage.
    package var target = ""
    package var arguments: [String: String] = [:]
    /// Additional build contexts that are directories or URLs, keyed by the names that the Dockerfile uses for them.
    package var directories: [String: String] = [:]
    package var images: [String: String] = [:]
    package var secrets: [String: ComposeWorkload.SecretOrConfigFile.Content] = [:]
    /// Whether base images are pulled again.
    package var pulls = false
    package var line = 1

    package var isLocal: Bool { context.hasPrefix("/") }

    /// Returns the default name of the built image, for a service that specifies no `image`.
    static func imageName(of workload: WorkloadName) -> String {
        "\(workload.namespace)-\(workload.name):latest"
    }
}

/// The facilities of the host that are needed to convert a project's services, such as choosing free ports.
package struct ComposeConversionContext {
    /// Chooses a free host port in the range for a published port. Normally keeps the port of the workload's current deployment.
    package var freePort: (WorkloadName, PortPublication, ClosedRange<UInt16>) -> UInt16?
    /// The command of the program that relays connections to `state.mesh`.
    package var stateRelay: [String]
    package var trustDomain: String?

    package init(
        freePort: @escaping (WorkloadName, PortPublication, ClosedRange<UInt16>) -> UInt16?,
        stateRelay: [String],
        trustDomain: String? = nil
    ) {
        self.freePort = freePort
        self.stateRelay = stateRelay
        self.trustDomain = trustDomain
    }
}

extension ComposeConversionContext {
    /// Returns a copy whose `freePort` never chooses a port in `fixed`.
    func excludingFromFreePorts(_ fixed: Set<ServicePort>) -> ComposeConversionContext {
        var host = self
        host.freePort = { [freePort] workload, publication, range in
            fixed.findFreePortOutsideSet(in: range, flowProtocol: publication.port.protocol) {
                freePort(workload, publication, $0)
            }
        }
        return host
    }
}

extension Set<ServicePort> {
    /// Calls `find` until it returns a free port that isn't in this set. The set holds the ports that the project's files
    /// publish, which can look free because nothing may be listening on them yet.
    func findFreePortOutsideSet(
        in range: ClosedRange<UInt16>, flowProtocol: FlowProtocol, find: (ClosedRange<UInt16>) -> UInt16?
    ) -> UInt16? {
        var rest = range
        for _ in 0...count {
            guard let port = find(rest) else { return nil }
            guard contains(ServicePort(port, flowProtocol)) else { return port }
            // If any port is allowed, call `find` again with the same range. The kernel chooses the port in that case, and
            // normally chooses a different one each time.
            if rest == 1...UInt16.max { continue }
            guard port < rest.upperBound else { return nil }
            rest = port + 1...rest.upperBound
        }
        return nil
    }
}
