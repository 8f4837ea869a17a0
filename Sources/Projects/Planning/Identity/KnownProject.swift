import Applications
import Identity
import Primitives
import Workloads

/// A compose project that a host knows from its deployments, its data, or a stored record of its name.
package struct KnownProject: Hashable {
    package enum IdentitySource: String {
        /// This release of mesh stored the project's name and namespace, so neither had to be inferred.
        case recorded
        /// The project's name wasn't stored, and was inferred from services that an earlier release deployed.
        case inferred
        /// The project's name is unknown, and only its namespace is known, for example after an earlier release ran `mesh down`.
        case namespace
    }

    package var identity: ComposeProjectIdentity
    package var evidence: IdentitySource
    /// The directories of the files that the project was deployed from. Empty if the project has no deployment orders, if those
    /// orders weren't read, or if the project is on another machine.
    package var directories: [String] = []
    /// The project's directory as this host last recorded it, normally when applying the project. Symbolic links are unresolved.
    package var typedDirectory: String?
    /// Whether the project still has deployments or data, or true if that wasn't checked. If it has neither, a project with
    /// another name may reuse its namespace.
    package var isInUse: Bool = true
    /// Whether the project was left in docker after it was last applied, either by `mesh eject` or by a failed import from docker.
    package var isEjected: Bool = false

    package init(_ identity: ComposeProjectIdentity, _ evidence: IdentitySource) {
        self.identity = identity
        self.evidence = evidence
    }

    /// - Parameter specs: the namespace's compose services, or empty if none is deployed.
    package init(namespace: String, specs: [WorkloadSpec], recorded: ComposeProjectIdentity?) {
        let newest: ComposeProjectIdentity? = specs.filter {
            $0.composeOrigin?.project.namespace == namespace
        }.max {
            $0.appliedSource?.time.milliseconds ?? 0 < $1.appliedSource?.time.milliseconds ?? 0
        }?.composeOrigin?.project
        let inferred: String? = specs.lazy.compactMap(KnownProject.inferredProjectName).first
        var earlier = ComposeProjectIdentity(writtenName: inferred ?? namespace, followsLinks: true)
        earlier.namespace = namespace
        // Prefer `recorded` to the identity in the newest deployment if `recorded` is an alias for it (see `isAlias`). Applying
        // the project again updates `recorded` even if no deployment changes.
        let known: ComposeProjectIdentity? =
            newest == nil || newest?.writtenName == recorded?.writtenName && recorded?.isAlias == true
            ? recorded : newest
        self.init(known ?? earlier, known != nil ? .recorded : inferred == nil ? .namespace : .inferred)
        directories = Set(specs.map(\.sourceDirectory)).sorted()
    }

    /// Infers the project's name from a spec. Earlier releases used the lowercase project name as the prefix of network names.
    private static func inferredProjectName(from spec: WorkloadSpec) -> String? {
        let candidates: [String] = spec.networks.filter { !$0.isNamed }.map(\.network).flatMap { network in
            network.indices.filter { network[$0] == "_" }.reversed().map { String(network[..<$0]) }
        }
        guard let name = candidates.first(where: { ProgramName.sanitized($0) == spec.workload.namespace })
        else {
            return nil
        }
        let directory: String? = spec.sourceDirectory.split(separator: "/").last.map(String.init)
        return directory?.lowercased() == name ? directory : name
    }

    func mayHaveBeenDeployedFrom(_ directory: String) -> Bool {
        directories.isEmpty || directories.contains { $0.isWithin(path: directory) }
    }

    /// Returns whether the project was, or could have been, created under this name.
    func mayHaveBeenCreated(as writtenName: String) -> Bool {
        let name: String = ComposeProjectIdentity.effectiveName(forWrittenName: writtenName)
        guard evidence == .namespace else {
            return ComposeProjectIdentity.effectiveName(forWrittenName: identity.writtenName) == name
        }
        // Try `name`, the normalized form of `writtenName`, too. Earlier releases used that form for projects sent over ssh.
        return [
            ProgramName.sanitized(writtenName), ProgramName.sanitized(name),
            ProjectIdentityResolver.hashSuffixedNamespace(for: name),
        ]
        .contains(identity.namespace)
    }
}

extension ComposeProjectIdentity {
    /// Whether `name` is an alias for the project. This happens if an earlier release named the project after the target of a
    /// symbolic link, and the name of the link itself now refers to the same project.
    package var isAlias: Bool { name != ComposeProjectIdentity.effectiveName(forWrittenName: writtenName) }
}
