import ArgumentParser
import ConfigFiles
import HostSupport
import Primitives
import Workloads

struct ConfigCompile: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "compile", abstract: "Write a config file's canonical form to standard output.",
        discussion: """
            The canonical form is CBOR. mesh-launch adds its flags to it, and passes it to the sidecar.
            Exit codes: 0 written; 2 invalid file.
            """)

    @OptionGroup var source: ConfigurationSource

    func run() throws {
        let compiled = try ConfigurationSource.compile(source.file, source.domain.trustDomain)
        for note in compiled.notes {
            StandardError.write(Table.sanitized("\(source.file):\(note.line): note: \(note.error)") + "\n")
        }
        try StandardOutput.write(compiled.configuration.encoded())
    }
}
