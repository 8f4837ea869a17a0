// A project that another machine has sent, as its reader has to see it.

import Applications
import Identity
import Primitives
import Workloads

package struct ReceivedProject: Sendable {
    /// The sender's variables, which stand in for those of this process.
    let variables: [String: String]
    /// The top of the project's lasting place.
    package let top: String
    /// The top below which the files are read: `top` once they are installed.
    package let currentTop: String
    /// The top of the files for builds.
    let contexts: String
    /// The project's directory in its lasting place.
    let directory: String
    /// The project's directory on the sending machine.
    let origin: String
    /// The sender has chosen the project, since only that machine knows the links in the project's path.
    let identity: ProjectIdentity?

    package var isStaged: Bool { currentTop != top }

    /// A text with the paths that its files will have once they are installed.
    package func installed(_ text: String) -> String {
        isStaged ? text.replacing(currentTop, with: top) : text
    }

    /// The same workload, as it will be read once the files are installed.
    package func installed(_ given: AppliedWorkload) -> AppliedWorkload {
        guard isStaged else { return given }
        func moved(_ item: CBOR) -> CBOR {
            if let text = item.asText { return .text(installed(text)) }
            if let items = item.asArray { return .array(items.map(moved)) }
            guard let fields = try? CBORFields(item, of: "map") else { return item }
            return .map(fields.pairs.map { CBOR.Pair($0.key, moved($0.value)) })
        }
        func moved(_ bytes: [UInt8]) -> [UInt8] { (try? moved(CBOR(canonical: bytes)).encoded()) ?? bytes }
        var workload: AppliedWorkload = given
        workload.spec = (try? WorkloadSpec(canonical: moved(given.spec.encoded()))) ?? given.spec
        workload.configuration =
            (try? WorkloadConfiguration(canonical: moved(given.configuration.encoded())))
            ?? given.configuration
        return workload
    }

    /// The same build, from the files that came with the project.
    func build(_ given: ComposeBuild) -> ComposeBuild {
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
