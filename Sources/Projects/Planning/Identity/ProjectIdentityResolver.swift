// Decides which project a command refers to. Performs no I/O.
//
// Theory of operation
//
//   docker compose identifies a project by its name alone. mesh stores a project under a namespace, which is a DNS label. The
//   first project gets the label derived from its name, and a later project with the same label gets a suffix.
//
//   Earlier releases resolved symbolic links in a project's path, and ignored some of compose's variables. The projects that
//   they created keep their namespaces, and the name that compose would use becomes an alias for them.

import Applications
import Identity
import Primitives
import Workloads

package struct ProjectIdentityResolver {
    /// A candidate name and directory for the project, from one interpretation of its path.
    package struct Candidate {
        package let name: String
        /// The project's directory. Nil if the name is explicit, and so refers to the same project in every directory.
        package let directory: String?

        package init(name: String, directory: String?) {
            self.name = name
            self.directory = directory
        }
    }

    private let writtenName: String
    package let typedDirectory: String?
    /// The name and directory with all symbolic links resolved, or nil if the path has no links.
    package var resolved: Candidate?
    /// If a symbolic link points into a directory named `releases`, as with Capistrano: a candidate for each other subdirectory
    /// of `releases` that no symbolic link points to.
    package var otherReleases: [Candidate] = []
    /// The target of the symbolic link that gives the project its name. Nil if the name is explicit, or if no link changes the name.
    package var linkTarget: String?
    /// The name that earlier releases gave the project, because they ignored some of compose's variables. Nil if those variables
    /// don't change the name.
    package var nameWithoutVariables: String?

    private var name: String { ComposeProjectIdentity.effectiveName(forWrittenName: writtenName) }

    package init(writtenName: String, typedDirectory: String? = nil) {
        self.writtenName = writtenName
        self.typedDirectory = typedDirectory
    }

    /// Returns whether the stored identity `recorded` certainly belongs to the project that the command names. If so, the other
    /// existing projects needn't be considered.
    package func canResolveProjectSolely(from recorded: ComposeProjectIdentity) -> Bool {
        resolved == nil && recorded.writtenName == writtenName
    }

    /// The identity to assume for the project if a host runs an earlier release, and so can't list its existing projects.
    package var earlierIdentity: ComposeProjectIdentity {
        ComposeProjectIdentity(writtenName: resolved?.name ?? writtenName, followsLinks: true)
    }

    package func resolveProjectIdentity(among projects: [KnownProject]) throws(PlanRefusal)
        -> ComposeProjectIdentity
    {
        if resolved != nil, typedDirectory != nil,
            let same = projects.first(where: {
                $0.identity.name == name && $0.typedDirectory == typedDirectory
            })
        {
            return same.identity
        }
        if let found = try legacyProjectFromSymlinkTarget(
            matching: [resolved].compactMap { $0 }, among: projects)
        {
            return found
        }
        // If the name comes from a symbolic link, skip a project that got the same name from a different symbolic link. Many
        // applications call their link `current`, and earlier releases treated those applications as separate projects.
        let named: [KnownProject] = projects.filter {
            $0.identity.name == name
                && !(linkTarget != nil && $0.identity.isAlias && $0.typedDirectory != nil)
                || $0.mayHaveBeenCreated(as: writtenName)
                || $0.identity.namespace == name && name != ProgramName.sanitized($0.identity.writtenName)
        }
        let mayBeOwn: Bool = named.contains { !$0.identity.isAlias && $0.typedDirectory == nil }
        if !mayBeOwn, let found = try legacyProjectFromSymlinkTarget(matching: otherReleases, among: projects)
        {
            return found
        }
        // Two projects may match if they were applied over ssh: one that an earlier release created, and a later one that was
        // named after the symbolic link. Nothing records which of the two this link refers to, so fail.
        let aliases: [KnownProject] = named.filter { $0.identity.isAlias && $0.typedDirectory == nil }
        if mayBeOwn, try legacyProjectFromSymlinkTarget(matching: otherReleases, among: aliases) != nil {
            throw ambiguityError(named)
        }
        if let found = try pickAmongMatchingProjects(named, createdAs: writtenName) {
            try rejectNormalizedNameCollision(with: found)
            return identityAdoptingNameSpelling(of: found, spelling: writtenName)
        }
        try rejectPossiblyRetargetedSymlink(among: projects)
        try rejectChangedProjectName(among: projects)

        var identity = ComposeProjectIdentity(writtenName: writtenName)
        if projects.contains(where: { $0.isInUse && $0.identity.namespace == identity.namespace }) {
            identity.namespace = ProjectIdentityResolver.hashSuffixedNamespace(for: name)
        }
        return identity
    }

    static func hashSuffixedNamespace(for name: String) -> String {
        let suffix: String = "-" + SHA256.hash(Array(name.utf8)).prefix(3).hex
        return ProgramName.sanitized(
            String(ProgramName.sanitized(name).prefix(Limits.nameBytesMaximum - suffix.count)))
            + suffix
    }

    /// Returns the project that an earlier release created from a symbolic link's target, if any.
    private func legacyProjectFromSymlinkTarget(
        matching readings: [Candidate], among projects: [KnownProject]
    )
        throws(PlanRefusal)
        -> ComposeProjectIdentity?
    {
        var found: [(project: KnownProject, writtenName: String)] = []
        for reading in readings {
            let matches: [KnownProject] = projects.filter { project in
                project.isInUse && project.identity.followsLinks
                    && project.mayHaveBeenCreated(as: reading.name)
                    && (!project.identity.isAlias || project.identity.name == name)
                    && (reading.directory.map(project.mayHaveBeenDeployedFrom) ?? true)
            }
            if let project = try pickAmongMatchingProjects(matches, createdAs: reading.name) {
                found.append((project, reading.name))
            }
        }
        guard found.count <= 1 else { throw ambiguityError(found.map(\.project)) }
        return found.first.map {
            var identity: ComposeProjectIdentity = identityAdoptingNameSpelling(
                of: $0.project, spelling: $0.writtenName)
            identity.name = name
            return identity
        }
    }

    /// Picks one of several matching projects. `spelling` is the project's name as the user wrote it. Prefers a project that is
    /// in use and has the namespace that earlier releases would derive from that name.
    private func pickAmongMatchingProjects(_ matches: [KnownProject], createdAs spelling: String)
        throws(PlanRefusal)
        -> KnownProject?
    {
        guard matches.count > 1 else { return matches.first }
        if let usual = matches.first(where: {
            $0.identity.namespace == ProgramName.sanitized(spelling) && $0.isInUse
        }) {
            return usual
        }
        let used: [KnownProject] = matches.filter(\.isInUse)
        guard used.count <= 1 else { throw ambiguityError(used) }
        return used.first ?? matches[0]
    }

    private func identityAdoptingNameSpelling(of project: KnownProject, spelling: String)
        -> ComposeProjectIdentity
    {
        var identity: ComposeProjectIdentity = project.identity
        let isOwnSpelling: Bool =
            project.evidence == .namespace || identity.writtenName.lowercased() == spelling.lowercased()
        guard project.evidence != .recorded, isOwnSpelling else { return identity }
        identity.name = ComposeProjectIdentity.effectiveName(forWrittenName: spelling)
        let isNormalized: Bool =
            identity.namespace == ProgramName.sanitized(identity.name)
            && identity.namespace != ProgramName.sanitized(spelling)
        identity.writtenName = isNormalized ? identity.name : spelling
        return identity
    }

    private func ambiguityError(_ projects: [KnownProject]) -> PlanRefusal {
        let names: [String] = projects.map {
            ComposeProjectIdentity.effectiveName(forWrittenName: $0.identity.writtenName)
        }
        .sorted()
        return .invalid(
            "\(name) may mean any of the projects \(names.joined(separator: ", ")), which an earlier release has "
                + "created; nothing was changed",
            fix: "choose the project with -p NAME, or with name: in the compose file", exitCode: 2)
    }

    /// Throws if two different names normalize to the same one. For example, compose turns both `магазин-prod` and `склад-prod`
    /// into `prod`, and they may be two projects or one that was renamed.
    private func rejectNormalizedNameCollision(with project: KnownProject) throws(PlanRefusal) {
        let own: String = ComposeProjectIdentity(writtenName: writtenName).nonASCIILetters
        let other: String = project.identity.nonASCIILetters
        guard project.isInUse, !project.identity.isAlias, !own.isEmpty, !other.isEmpty, own != other else {
            return
        }
        throw .invalid(
            "\(writtenName) and the existing project \(project.identity.writtenName) would both be named \(name), because a "
                + "name keeps only a-z, 0-9, _ and -; nothing was changed",
            fix:
                "set another name: in the compose file, or use -p \(name) for the existing project and its data",
            exitCode: 2)
    }

    /// Throws if the project's symbolic link may have been redirected away from an existing project's directory, for example from
    /// `crm-1.0` to `crm-1.1`. The two directories may also be unrelated projects, so the user has to decide.
    private func rejectPossiblyRetargetedSymlink(among projects: [KnownProject]) throws(PlanRefusal) {
        guard let linkTarget else { return }
        func sanitizedLettersOnly(_ name: String) -> String {
            ProgramName.sanitized("a" + name).filter(\.isLetter)
        }
        let parent: String = MountRoleAssigner.absolutePath("..", in: linkTarget)
        let names: [String] = projects.filter { project in
            project.isInUse && project.identity.followsLinks && !project.identity.isAlias
                && project.mayHaveBeenDeployedFrom(parent)
                && sanitizedLettersOnly(project.identity.namespace)
                    == sanitizedLettersOnly(String(linkTarget.dropFirst(parent.count)))
        }.map(\.identity.name).sorted()
        guard let first = names.first else { return }
        throw .invalid(
            "\(name) would be a new project, but an earlier release may have created it as "
                + "\(names.joined(separator: " or ")), after a former target of its link; nothing was changed",
            fix:
                "set name: \"\(first)\" in the compose file to keep that data, or use -p \(name) for a new project",
            exitCode: 2)
    }

    /// Throws if an earlier release resolved this same command to a different project, whose data the user may expect.
    private func rejectChangedProjectName(among projects: [KnownProject]) throws(PlanRefusal) {
        guard let former = nameWithoutVariables.map(ComposeProjectIdentity.effectiveName),
            projects.contains(where: { $0.evidence != .recorded && $0.mayHaveBeenCreated(as: former) })
        else { return }
        throw .invalid(
            "compose's variables choose the new project \(name), but an earlier release ignored them, and may have "
                + "created \(former) for this command; nothing was changed",
            fix: "use -p \(former) for the existing project and its data, or -p \(name) for a new one",
            exitCode: 2)
    }
}
