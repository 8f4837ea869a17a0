// What a service of a compose file becomes: a workload, and what has to be there before it can start.

import Primitives
import SidecarProtocol

package struct ComposeWorkload: Sendable {
    /// When its image is fetched.
    package enum Pulling: String, Hashable, Sendable {
        case whenMissing
        case always
        case never
        /// It is built, whether or not there is one.
        case builds
    }

    /// A secret or config that mesh keeps as a volume of one file, since it is no file of the host's, or is to have
    /// another owner.
    package struct KeptFile: Hashable, Sendable {
        package enum Content: Hashable, Sendable {
            case text(String)
            /// What lies at this path.
            case copy(String)
        }

        /// The volume's name.
        package let name: String
        package let content: Content
        /// `999:999`, of the image's users; nil for root.
        package var owner: String?
        package var mode: UInt32 = 0o444
    }

    /// A folder or file of the host's that is to be there.
    package struct HostPath: Hashable, Sendable {
        package let path: String
        /// Docker's habit: a folder is made where nothing is.
        package let isMade: Bool
        package let file: String
        package let line: Int
    }

    /// As the file calls it.
    package let service: String
    package let file: String
    package let line: Int
    package var configuration: WorkloadConfiguration
    /// How long it may take to end; nil where the file says nothing.
    package var patience: MonotonicTime.Span?
    package var limits: [Preparation.Limit] = []
    /// Folders and files of the host's that lie in its tree.
    package var hostPaths: [HostPath] = []
    package var files: [KeptFile] = []
    /// `NAME=value`; empty in a project without the Docker API.
    package var labels: [String] = []
    package var build: ComposeBuild?
    package var pulling = Pulling.whenMissing
    /// Its health isn't to be asked for, not even by what its image says.
    package var isUnchecked = false

    init(_ entry: ComposeValue.Entry, _ name: WorkloadName) {
        service = entry.key
        file = entry.value.source.path
        line = entry.line
        configuration = WorkloadConfiguration(workload: name)
    }
}

/// `build:`, in the terms of `buildah build`.
package struct ComposeBuild: Hashable, Sendable {
    /// A folder, or the address of a repository.
    package var context: String
    /// Options, each of one word, or of two that stand beside each other.
    package var options: [String] = []
    /// In place of a Dockerfile.
    package var inline: String?
    package var line = 1
}

/// What a project's services ask of the host.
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
