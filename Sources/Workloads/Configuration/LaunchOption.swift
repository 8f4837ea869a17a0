/// An option of mesh-launch that is no key of the config file.
package struct LaunchOption: Sendable {
    package let name: String
    package let takesFile: Bool
    package let help: String

    private init(_ name: String, takesFile: Bool = false, _ help: String) {
        self.name = name
        self.takesFile = takesFile
        self.help = help
    }

    package static let all = [
        LaunchOption("--config", takesFile: true, "the workload's config file"),
        LaunchOption("--init", "run the image's program below an init that reaps, and not as process 1"),
        LaunchOption("--join", "run beside another instance of this name that has another config"),
        LaunchOption("--keep-changes", "keep its changes to the image's files for its next start"),
        LaunchOption("--log-stderr", "the sidecar logs to standard error, not to its file"),
        LaunchOption("--print-config", "print the configuration as YAML, and end"),
        LaunchOption("--dry-run", "print what would be done, and end"),
        LaunchOption("--version", "print the version, and end"),
        LaunchOption("--help", "print this, and end"),
    ]
}
