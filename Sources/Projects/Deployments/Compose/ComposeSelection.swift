import Applications

/// The files, profiles and project name that docker compose takes from its command line.
package struct ComposeSelection {
    package var file: [String]
    package var profile: [String]
    package var envFile: [String]
    package var projectName: String?
    /// Nil for the directory of the first file.
    package var projectDirectory: String?
    package var overrides = ComposeOverrides()
    /// Set behind mesh's links. After `mesh eject` the user expects docker there, and mesh's data is outdated.
    package var refusesEjected: Bool = false
    /// Set if another machine has sent the files.
    package var received: ReceivedProject?

    package init(
        file: [String] = [], profile: [String] = [], envFile: [String] = [], projectName: String? = nil
    ) {
        self.file = file
        self.profile = profile
        self.envFile = envFile
        self.projectName = projectName
    }
}
