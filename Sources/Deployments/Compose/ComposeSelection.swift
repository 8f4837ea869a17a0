/// The files, profiles and project name that docker compose takes from its command line.
package struct ComposeSelection {
    let file: [String]
    let profile: [String]
    let envFile: [String]
    let projectName: String?

    package init(file: [String], profile: [String], envFile: [String], projectName: String?) {
        self.file = file
        self.profile = profile
        self.envFile = envFile
        self.projectName = projectName
    }
}
