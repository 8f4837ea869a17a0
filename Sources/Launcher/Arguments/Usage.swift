import Primitives
import Workloads

package enum Usage {
    package static let version = Release.version

    package static var text: String {
        let flags = ConfigurationKey.all.compactMap(\.flag).map { ("\($0.name) \($0.value)", $0.help) }
        let options = LaunchOption.all.map { ($0.takesFile ? "\($0.name) FILE" : $0.name, $0.help) }
        return """
            mesh-launch: run a program behind its own sidecar, which is its only network

            usage: mesh-launch [--config FILE] [options] -- COMMAND [ARGUMENT…]

            The first options stand for keys of the config file, which docs/reference/config.md explains: a single value
            overrides the file's, a list extends it. Keys that aren't here have none.
            The -- and the command may be left out where the file has a command.

            \(lines(flags))

            \(lines(options))

            Exit codes: the command's own, or death by its signal; 125 mesh's own failure, 126 the command
            can't be executed, 127 it isn't found.

            """
    }

    private static func lines(_ rows: [(term: String, help: String)]) -> String {
        rows.map { row in
            "  \(row.term)" + String(repeating: " ", count: max(1, 25 - row.term.count)) + row.help
        }.joined(separator: "\n")
    }
}
