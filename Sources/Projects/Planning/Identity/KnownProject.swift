import Applications
import Identity
import Primitives
import Workloads

/// A compose project of which a host has orders, data or a record.
package struct KnownProject: Hashable {
    package enum Evidence: String {
        /// This release has recorded the identity.
        case recorded
        /// The orders of an earlier release show the name.
        case inferred
        /// Only the namespace is known, as after `down` with an earlier release.
        case namespace
    }

    package var identity: ProjectIdentity
    package var evidence: Evidence
    /// The directories of the files that its orders came from. Empty if it has no orders, or is on another machine.
    package var directories: [String] = []
    /// The directory from which this host has last applied the project, without following links.
    package var typedDirectory: String?
    /// Whether the project has orders or data. Another name may take the namespace otherwise.
    package var isInUse: Bool = true
    /// Whether `mesh eject` or a failed import has left the project in docker since it was last applied.
    package var isEjected: Bool = false

    package init(_ identity: ProjectIdentity, _ evidence: Evidence) {
        self.identity = identity
        self.evidence = evidence
    }

    /// - Parameter specs: the namespace's compose services; none if only its data is left.
    package init(namespace: String, specs: [WorkloadSpec], recorded: ProjectIdentity?) {
        let newest: ProjectIdentity? = specs.filter { $0.composeOrigin?.project.namespace == namespace }.max {
            $0.appliedSource?.time.milliseconds ?? 0 < $1.appliedSource?.time.milliseconds ?? 0
        }?.composeOrigin?.project
        let inferred: String? = specs.lazy.compactMap(KnownProject.writtenName).first
        var earlier = ProjectIdentity(writtenName: inferred ?? namespace, followsLinks: true)
        earlier.namespace = namespace
        // A repeated apply changes the record, even if it has no reason to change an order.
        let known: ProjectIdentity? =
            newest == nil || newest?.writtenName == recorded?.writtenName && recorded?.isAlias == true
            ? recorded : newest
        self.init(known ?? earlier, known != nil ? .recorded : inferred == nil ? .namespace : .inferred)
        directories = Set(specs.map(\.sourceDirectory)).sorted()
    }

    /// Earlier releases have left the project's name, in lowercase, at the start of the names of its networks.
    private static func writtenName(of spec: WorkloadSpec) -> String? {
        let candidates: [String] = spec.networks.filter { !$0.isNamed }.map(\.network).flatMap { network in
            network.indices.filter { network[$0] == "_" }.reversed().map { String(network[..<$0]) }
        }
        guard let name = candidates.first(where: { ProgramName.label($0) == spec.workload.namespace }) else {
            return nil
        }
        let directory: String? = spec.sourceDirectory.split(separator: "/").last.map(String.init)
        return directory?.lowercased() == name ? directory : name
    }

    func mayComeFrom(_ directory: String) -> Bool {
        directories.isEmpty || directories.contains { $0.isWithin(path: directory) }
    }

    /// Whether the project was created under this name, or could have been.
    func wasCreated(as writtenName: String) -> Bool {
        let name: String = ProjectIdentity.name(of: writtenName)
        guard evidence == .namespace else { return ProjectIdentity.name(of: identity.writtenName) == name }
        // Over ssh, earlier releases have used the normalized name.
        return [
            ProgramName.label(writtenName), ProgramName.label(name),
            ProjectChoice.separateNamespace(for: name),
        ]
        .contains(identity.namespace)
    }
}

extension ProjectIdentity {
    /// Whether an earlier release has named the project after the target of a link, and the link's name stands for it now.
    package var isAlias: Bool { name != ProjectIdentity.name(of: writtenName) }
}
