import Applications

/// The files, profiles and project name that docker compose takes from its command line.
package struct ComposeCommandLineOptions {
    package var file: [String]
    package var profile: [String]
    package var envFile: [String]
    package var projectName: String?
    /// The project's directory, or nil to use the directory of the first file.
    package var projectDirectory: String?
    package var overrides = ComposeOverrides()
    /// Whether to reject an ejected project. True when mesh is invoked through its `docker` symbolic links, because after `mesh
    /// eject` the user expects the real docker, and mesh's data is outdated.
    package var refusesEjected: Bool = false
    /// The project as received from another machine, or nil if the files are local.
    package var received: ReceivedProjectContext?

    package init(
        file: [String] = [], profile: [String] = [], envFile: [String] = [], projectName: String? = nil
    ) {
        self.file = file
        self.profile = profile
        self.envFile = envFile
        self.projectName = projectName
    }
}
