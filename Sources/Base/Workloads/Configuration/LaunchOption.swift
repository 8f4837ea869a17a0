/// A command-line option of mesh-launch that isn't the flag of a config key (`ConfigurationKey.flag`).
package struct LaunchOption: Sendable {
    package let name: String
    /// The placeholder for the option's value; nil for a switch.
    package let value: String?
    package let help: String

    private init(_ name: String, value: String? = nil, _ help: String) {
        self.name = name
        self.value = value
        self.help = help
    }

    package static let all = [
        LaunchOption("--config", value: "FILE", "the workload's config file"),
        LaunchOption("--beside", "start no program: serve one that shares this network, as in a Pod"),
        LaunchOption("--metrics-port", value: "PORT", "with --beside: serve /metrics, /ready and /drained"),
        LaunchOption("--withdraw", "send the callers of the --beside sidecar here elsewhere, and exit"),
        LaunchOption("--ready", "exit with 0 if the sidecars here are ready, for a readiness probe"),
        LaunchOption("--init", "run the image's program under an init, not as process 1"),
        LaunchOption("--join", "run alongside an instance of this name with a different config"),
        LaunchOption("--keep-changes", "keep changes to the image's files for the next start"),
        LaunchOption("--log-stderr", "write the sidecar's log to standard error, not to its file"),
        LaunchOption("--print-config", "print the configuration as YAML and exit"),
        LaunchOption("--dry-run", "print what would be done and exit"),
        LaunchOption("--version", "print the version and exit"),
        LaunchOption("--help", "print this help and exit"),
    ]
}
