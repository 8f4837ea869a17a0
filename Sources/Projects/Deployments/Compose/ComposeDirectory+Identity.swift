// Gathers the facts for `ProjectChoice` from the project's path.

import Applications
import HostSupport
import Planning
import SystemIO
import Workloads

extension ComposeDirectory {
    struct Identified {
        /// The files as the project's identity wants them read.
        let files: ComposeDirectory
        let project: KnownProject
        let hasExplicitName: Bool
    }

    /// - Parameter name: reads the project's name from some files, with or without the variables that earlier releases ignored.
    func identified(
        _ options: ComposeSelection, _ paths: MeshPaths,
        name: (ComposeDirectory, _ followsVariables: Bool) throws -> ComposeProject.GivenName
    ) throws -> Identified {
        let typed: ComposeProject.GivenName = try name(self, true)
        if let sent = options.received?.identity {
            return Identified(
                files: self, project: KnownProject(sent, .recorded), hasExplicitName: typed.isExplicit)
        }
        var choice = ProjectChoice(writtenName: typed.text, typedDirectory: directory)
        let real: ComposeDirectory = followingLinks(options)
        if real.files != files || real.directory != directory, let earlier = try? name(real, true) {
            choice.resolved = ProjectChoice.Reading(
                name: earlier.text, directory: earlier.isExplicit ? nil : real.directory)
            if !typed.isExplicit, earlier.text != typed.text {
                (choice.otherReleases, choice.linkTarget) = (releases(beside: real.directory), real.directory)
            }
        }
        // A separate value keeps the files of this reading out of the project's inputs.
        if usesLaterVariables(options), let earlier = try? name(followingLinks(options), false),
            earlier.text != choice.resolved?.name ?? typed.text
        {
            choice.nameWithoutVariables = earlier.text
        }
        let project: KnownProject = try KnownProjects(paths).project(
            for: choice, refusesEjected: options.refusesEjected)
        return Identified(
            files: project.identity.followsLinks && choice.resolved != nil ? real : self, project: project,
            hasExplicitName: typed.isExplicit)
    }

    private func usesLaterVariables(_ options: ComposeSelection) -> Bool {
        let variables: [String: String] = ProcessEnvironment.environment()
        return variables["COMPOSE_ENV_FILES"] != nil || variables[ComposeEnvironment.disablingVariable] != nil
            || ComposeEnvironment.firstDirectory(options) != directory
    }

    /// Capistrano and similar tools move the link `current` from one directory in `releases` to the next.
    private func releases(beside target: String) -> [ProjectChoice.Reading] {
        let top: String = FilePath.resolved(FilePath.directory(of: directory))
        guard FilePath.directory(of: target) == top + "/releases" else { return [] }
        // A release that another link leads to belongs to that link's project.
        let linked = Set(FileBytes.names(in: top).map { FilePath.resolved("\(top)/\($0)") })
        return FileBytes.names(in: top + "/releases").compactMap { name in
            let path: String = "\(top)/releases/\(name)"
            return linked.contains(path) ? nil : ProjectChoice.Reading(name: name, directory: path)
        }
    }
}
