import Primitives
import Workloads

package enum LauncherUsageText {
    package static let version = MeshRelease.version

    package static var text: String {
        let flags = ConfigurationKey.all.compactMap(\.flag).map { ("\($0.name) \($0.value)", $0.help) }
        let options = LaunchOption.all.map { ($0.name + ($0.value.map { " " + $0 } ?? ""), $0.help) }
        return """
            mesh-launch: run a program behind its own sidecar, which is its only network

            usage: mesh-launch [--config FILE] [options] -- COMMAND [ARGUMENT…]
                   mesh-launch --beside [--config FILE] [options]

            The first group of options sets config file keys (see docs/reference/config.md). A single
            value overrides the file; a list is appended to it. Other keys have no option.
            Omit -- COMMAND to run the command in the config file.

            \(formatOptionTable(flags))

            \(formatOptionTable(options))

            If MESH_JOIN_FILE names a file with a guest token, the launch joins that token's domain
            first (see docs/guides/containers.md).

            Exit codes: the command's exit code, or termination by the same signal; 125 mesh failed;
            126 command not executable; 127 command not found.

            """
    }

    private static func formatOptionTable(_ rows: [(term: String, help: String)]) -> String {
        rows.map { row in
            "  \(row.term)" + String(repeating: " ", count: max(1, 25 - row.term.count)) + row.help
        }.joined(separator: "\n")
    }
}
