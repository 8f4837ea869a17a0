// The workload made from a compose service, and the prerequisites of its start.

import Identity
import Primitives
import Workloads

package struct ComposeWorkload: Sendable {
    /// When its image is fetched.
    package enum Pulling: String, Hashable, Sendable {
        case whenMissing
        case always
        case never
        /// The image is built even if it exists.
        case builds
    }

    /// A secret or config that mesh keeps as a volume of one file, since it is no file of the host's, or is to have
    /// another owner.
    package struct ManagedFile: Hashable, Sendable {
        package enum Content: Hashable, Sendable {
            case text(String)
            /// The content of the file at this path.
            case copy(String)
            /// All that this command prints.
            case output(SecretCommand)
        }

        /// The volume's name.
        package let name: String
        package let content: Content
        /// `999:999`, of the image's users; nil for root.
        package var owner: String?
        package var mode: UInt32 = 0o444
    }

    /// A directory or file of the host's that is to be there.
    package struct HostPath: Hashable, Sendable {
        package let path: String
        /// Docker's habit: a directory is made where nothing is.
        package let isMade: Bool
        package let file: String
        package let line: Int
    }

    /// A service whose volumes it takes by `volumes_from`.
    package struct VolumeSource: Hashable, Sendable {
        package let workload: WorkloadName
        package let isReadOnly: Bool
    }

    /// A volume that an image declares, and that has a name because services share it.
    package struct ImageVolume: Hashable, Sendable {
        package let owner: WorkloadName
        package let target: String

        package init(owner: WorkloadName, target: String) {
            self.owner = owner
            self.target = target
        }

        /// The name, formed as for any anonymous volume.
        package var name: String {
            let location = String(target.map { $0.isASCII && ($0.isLetter || $0.isNumber) ? $0 : "_" })
            return owner.name + (location.hasPrefix("_") ? location : "_" + location)
        }
    }

    /// As the file calls it.
    package let service: String
    package let file: String
    package let line: Int
    @Boxed package var configuration: WorkloadConfiguration
    /// How long it may take to end; nil where the file says nothing.
    package var stopTimeout: MonotonicTime.Duration?
    package var limits: [Preparation.Limit] = []
    package var job = JobSettings()
    package var openInput: OpenInput?
    /// The key `container_name`.
    package let containerName: String?
    /// Whether the file itself forbids a restart, which is also compose's default.
    package var forbidsRestart = false
    /// Directories and files of the host's that lie in its tree.
    package var hostPaths: [HostPath] = []
    package var files: [ManagedFile] = []
    /// `NAME=value`; empty in a project without the Docker API.
    package var labels: [String] = []
    /// Secrets and configs that are files of the host's.
    package var grantedPaths: [String] = []
    /// The services whose volumes this one takes, directly or indirectly.
    package var volumeSources: [VolumeSource] = []
    /// Whether another service takes its volumes.
    package var sharesVolumes = false
    /// The image volumes that the service shares or takes; known once their images are here.
    package var imageVolumes: [ImageVolume] = []
    @Boxed package var build: ComposeBuild?
    package var pulling = Pulling.whenMissing
    /// Images that are fetched again at each apply, where they came from a registry.
    package var followedImages: [String] = []
    /// Settings and data that the service runs without.
    package var warnings: [String] = []
    /// Health checks are disabled, including the image's own.
    package var isUnchecked = false
    /// Services that share its network, itself first: one for each of its programs. Empty where none does.
    package var members: [ComposeWorkload] = []
    package var networks: [NetworkMembership] = []
    /// The keys of `x-mesh` that it has from the top of its file, or from a volume. They count only if it has data.
    package var inheritedKeys: Set<String> = []
    /// The StatefulSet as `NAMESPACE/NAME`, where no order of starts makes the members change one at a time.
    package var parallelSet: String?
    /// The lines of `calls` by which its instances reach each other, once each has an address.
    package var ownCalls: [WorkloadConfiguration.Call] = []
    /// See `InstanceStatement.listNames`.
    package var listNames: [String] = []

    init(_ entry: ComposeValue.Entry, _ name: WorkloadName) {
        service = entry.key
        file = entry.value.source.path
        line = entry.line
        containerName = entry.value["container_name"]?.text
        configuration = WorkloadConfiguration(workload: name)
    }
}

/// `build:`, in the terms of `buildah build`.
package struct ComposeBuild: Hashable, Sendable {
    /// A directory, or the address of a repository.
    package var context: String
    /// Options, each of one word, or of two that stand beside each other.
    package var options: [String] = []
    /// A whole path, or one inside the repository; nil for the usual name.
    package var dockerfile: String?
    /// In place of a Dockerfile.
    package var inline: String?
    /// The stage that is wanted; empty for the last.
    package var target = ""
    package var arguments: [String: String] = [:]
    /// Further contexts, by the names that the Dockerfile has for them.
    package var directories: [String: String] = [:]
    package var images: [String: String] = [:]
    package var secrets: [String: ComposeWorkload.ManagedFile.Content] = [:]
    /// Base images are fetched again.
    package var pulls = false
    package var line = 1

    package var isLocal: Bool { context.hasPrefix("/") }

    /// The image's name if the service names none.
    static func imageName(of workload: WorkloadName) -> String {
        "\(workload.namespace)-\(workload.name):latest"
    }
}

/// The host's facilities that a project's services need.
package struct ComposeHost {
    /// A port of the host for one that the program listens on, which stays the same from then on.
    package var freePort: (WorkloadName, Publication, ClosedRange<UInt16>) -> UInt16?
    /// The program that passes connections on to `state.mesh`, with its arguments.
    package var stateRelay: [String]
    package var trustDomain: String?

    package init(
        freePort: @escaping (WorkloadName, Publication, ClosedRange<UInt16>) -> UInt16?,
        stateRelay: [String],
        trustDomain: String? = nil
    ) {
        self.freePort = freePort
        self.stateRelay = stateRelay
        self.trustDomain = trustDomain
    }
}

extension ComposeHost {
    /// The same host, whose free ports are none of these.
    func avoiding(_ fixed: Set<ServicePort>) -> ComposeHost {
        var host = self
        host.freePort = { [freePort] workload, publication, range in
            fixed.freePort(in: range, publication.port.protocol) { freePort(workload, publication, $0) }
        }
        return host
    }
}

extension Set<ServicePort> {
    /// A port that `find` offers and that is none of these, which files name and nobody listens on yet.
    func freePort(
        in range: ClosedRange<UInt16>, _ flowProtocol: FlowProtocol, find: (ClosedRange<UInt16>) -> UInt16?
    ) -> UInt16? {
        var rest = range
        for _ in 0...count {
            guard let port = find(rest) else { return nil }
            guard contains(ServicePort(port, flowProtocol)) else { return port }
            // Given the full range, the kernel chooses a different port each time.
            if rest == 1...UInt16.max { continue }
            guard port < rest.upperBound else { return nil }
            rest = port + 1...rest.upperBound
        }
        return nil
    }
}
