// Identifies a compose project from its path, by collecting the facts that `ProjectIdentityResolver` needs.

import Applications
import HostSupport
import Planning
import SystemIO
import Workloads

extension ComposeProjectFiles {
    struct IdentifiedProject {
        /// The project's files. Symbolic links in their paths are resolved if the project is identified by its resolved path.
        let files: ComposeProjectFiles
        let project: KnownProject
        let hasExplicitName: Bool
    }

    /// Determines which project these files belong to.
    ///
    /// - Parameter name: a closure that reads the project's name from the given files. If its argument `followsVariables` is
    ///   false, the closure must choose the env files as releases up to 0.4 did.
    func identifyProject(
        _ options: ComposeCommandLineOptions, _ paths: MeshPaths,
        name: (ComposeProjectFiles, _ followsVariables: Bool) throws -> ComposeProject.ResolvedProjectName
    ) throws -> IdentifiedProject {
        let typed: ComposeProject.ResolvedProjectName = try name(self, true)
        if let sent = options.received?.identity {
            return IdentifiedProject(
                files: self, project: KnownProject(sent, .recorded), hasExplicitName: typed.isExplicit)
        }
        var choice = ProjectIdentityResolver(writtenName: typed.text, typedDirectory: directory)
        let real: ComposeProjectFiles = resolvingSymlinks(options: options)
        if real.files != files || real.directory != directory, let earlier = try? name(real, true) {
            choice.resolved = ProjectIdentityResolver.Candidate(
                name: earlier.text, directory: earlier.isExplicit ? nil : real.directory)
            if !typed.isExplicit, earlier.text != typed.text {
                (choice.otherReleases, choice.linkTarget) = (
                    unreferencedSiblingReleases(of: real.directory), real.directory
                )
            }
        }
        // Read the name through a separate `ComposeProjectFiles`, so that the files opened for this check aren't recorded as the
        // project's inputs.
        if usesEnvFilesIgnoredByOldReleases(options),
            let earlier = try? name(resolvingSymlinks(options: options), false),
            earlier.text != choice.resolved?.name ?? typed.text
        {
            choice.nameWithoutVariables = earlier.text
        }
        let project: KnownProject = try KnownProjects(paths).resolveProject(
            using: choice, refusesEjected: options.refusesEjected)
        return IdentifiedProject(
            files: project.identity.followsLinks && choice.resolved != nil ? real : self, project: project,
            hasExplicitName: typed.isExplicit)
    }

    private func usesEnvFilesIgnoredByOldReleases(_ options: ComposeCommandLineOptions) -> Bool {
        let variables: [String: String] = ProcessEnvironment.environment()
        return variables["COMPOSE_ENV_FILES"] != nil || variables[ComposeEnvironment.disablingVariable] != nil
            || ComposeEnvironment.envFileDirectoryBeforeProjectLookup(options) != directory
    }

    /// Returns the directories next to `target` that no symbolic link points to, if `target` is in a directory named `releases`.
    /// Capistrano and similar tools move the symbolic link `current` from one release directory to the next.
    private func unreferencedSiblingReleases(of target: String) -> [ProjectIdentityResolver.Candidate] {
        let top: String = FilePath.resolvingSymlinks(FilePath.directory(of: directory))
        guard FilePath.directory(of: target) == top + "/releases" else { return [] }
        // Skip each release directory that is the target of a symbolic link, because the link's path identifies the project that
        // owns the directory.
        let linked = Set(
            FileBytes.entryNames(inDirectory: top).map { FilePath.resolvingSymlinks("\(top)/\($0)") })
        return FileBytes.entryNames(inDirectory: top + "/releases").compactMap { name in
            let path: String = "\(top)/releases/\(name)"
            return linked.contains(path)
                ? nil : ProjectIdentityResolver.Candidate(name: name, directory: path)
        }
    }
}
