// The paths and variables needed to read a project that was received from another machine.

import Applications
import Identity
import Primitives
import Workloads

package struct ReceivedProjectContext: Sendable {
    /// The sender's environment variables, which replace those of this process.
    let variables: [String: String]
    /// The root directory under which this host permanently stores the project's received files.
    package let top: String
    /// The directory under which the received files are right now. This is a temporary staging directory until the files are
    /// installed in their permanent directory, `top`.
    package let currentTop: String
    /// The root directory of the received build contexts.
    let contexts: String
    /// The project's directory on this host. This directory is within `top`, the permanent location of all the received files.
    let directory: String
    /// The project's directory on the sending machine.
    let origin: String
    /// The project's identity as determined by the sender, because only that machine knows the symbolic links in the project's path.
    let identity: ComposeProjectIdentity?

    package var isStaged: Bool { currentTop != top }

    /// Replaces the temporary staging directory in `text` with the directory in which the received files will be installed.
    package func withInstalledPaths(_ text: String) -> String {
        isStaged ? text.replacing(currentTop, with: top) : text
    }

    /// Rewrites the workload's paths from the temporary staging directory to the directory in which the received files will be
    /// installed.
    package func withInstalledPaths(_ given: WorkloadToApply) -> WorkloadToApply {
        guard isStaged else { return given }
        func moved(_ item: CBOR) -> CBOR {
            if let text = item.asText { return .text(withInstalledPaths(text)) }
            if let items = item.asArray { return .array(items.map(moved)) }
            guard let fields = try? CBORFields(item, of: "map") else { return item }
            return .map(fields.pairs.map { CBOR.Pair($0.key, moved($0.value)) })
        }
        func moved(_ bytes: [UInt8]) -> [UInt8] { (try? moved(CBOR(canonical: bytes)).encoded()) ?? bytes }
        var workload: WorkloadToApply = given
        workload.spec = (try? WorkloadSpec(canonical: moved(given.spec.encoded()))) ?? given.spec
        workload.configuration =
            (try? WorkloadConfiguration(canonical: moved(given.configuration.encoded())))
            ?? given.configuration
        return workload
    }

    /// Returns the build with its paths redirected to the received build contexts.
    func withReceivedContext(_ given: ComposeBuild) -> ComposeBuild {
        func moved(_ path: String) -> String {
            path.isWithin(path: currentTop) ? contexts + path.dropFirst(currentTop.count) : path
        }
        var build: ComposeBuild = given
        (build.context, build.dockerfile) = (moved(given.context), given.dockerfile.map(moved))
        build.directories = given.directories.mapValues(moved)
        for case (let name, .copy(let path)) in given.secrets { build.secrets[name] = .copy(moved(path)) }
        return build
    }
}
