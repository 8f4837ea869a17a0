import Applications
import Identity
import Primitives
import Workloads

/// A compose project for which a host has deployment orders, data or an identity record.
package struct KnownProject: Hashable {
    package enum IdentitySource: String {
        /// The project's identity was recorded by this release of mesh.
        case recorded
        /// The project's name was inferred from the deployment orders of an earlier release.
        case inferred
        /// Only the project's namespace is known, for example after an earlier release of mesh ran `down`.
        case namespace
    }

    package var identity: ComposeProjectIdentity
    package var evidence: IdentitySource
    /// The directories of the files that the project was deployed from. Empty if the project has no deployment orders, or is on
    /// another machine.
    package var directories: [String] = []
    /// The directory from which this host last applied the project, with symbolic links unresolved.
    package var typedDirectory: String?
    /// Whether the project has deployment orders or data. If not, a project with another name may reuse its namespace.
    package var isInUse: Bool = true
    /// Whether `mesh eject` or a failed import has left the project in docker since it was last applied.
    package var isEjected: Bool = false

    package init(_ identity: ComposeProjectIdentity, _ evidence: IdentitySource) {
        self.identity = identity
        self.evidence = evidence
    }

    /// - Parameter specs: the namespace's compose services, or empty if only its data is left.
    package init(namespace: String, specs: [WorkloadSpec], recorded: ComposeProjectIdentity?) {
        let newest: ComposeProjectIdentity? = specs.filter {
            $0.composeOrigin?.project.namespace == namespace
        }.max {
            $0.appliedSource?.time.milliseconds ?? 0 < $1.appliedSource?.time.milliseconds ?? 0
        }?.composeOrigin?.project
        let inferred: String? = specs.lazy.compactMap(KnownProject.inferredProjectName).first
        var earlier = ComposeProjectIdentity(writtenName: inferred ?? namespace, followsLinks: true)
        earlier.namespace = namespace
        // If the recorded identity is an alias (`isAlias`), prefer it to the identity in the deployment orders. A repeated apply
        // updates the recorded identity even if no deployment order changes.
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
        // Accept the normalized name too, because earlier releases used the normalized name for projects sent over ssh.
        return [
            ProgramName.sanitized(writtenName), ProgramName.sanitized(name),
            ProjectIdentityResolver.hashSuffixedNamespace(for: name),
        ]
        .contains(identity.namespace)
    }
}

extension ComposeProjectIdentity {
    /// Whether the project's name is an alias. That is the case if an earlier release named the project after a symbolic link's
    /// target, and the link's own name now refers to that project.
    package var isAlias: Bool { name != ComposeProjectIdentity.effectiveName(forWrittenName: writtenName) }
}
