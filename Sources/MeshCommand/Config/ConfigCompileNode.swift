import ArgumentParser
import ConfigFiles
import HostSupport
import Workloads

struct ConfigCompileNode: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "compile-node",
        abstract: "Write the canonical form of a node's config file to standard output.",
        discussion: """
            The file is node.yaml in mesh's config directory, which lists the nodes that this host connects \
            to. mesh-node runs this command at startup.

            Exit codes: 0 written; 2 invalid file.
            """)

    @Argument(help: "Config file, or - for standard input.")
    var file: String

    func run() throws {
        let bytes = try ConfigurationCompiler.readFile(file)
        try StandardOutput.write(try NodeConfigurationCompiler.compile(bytes, file: file).encoded())
    }
}
