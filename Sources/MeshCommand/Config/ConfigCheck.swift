import ArgumentParser
import ConfigFiles
import Deployments
import HostSupport
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct ConfigCheck: Command {
    static let configuration = CommandConfiguration(
        commandName: "check", abstract: "Validate a config file, and print each error with a fix.",
        discussion: """
            The file type (workload, node or policy) is detected from its keys. Valid but suspicious lines \
            get a note. Names in egress are resolved for this check: if a name resolves to a private \
            address, that address must be listed too.

            Exit codes: 0 valid; 2 invalid.
            """)

    @OptionGroup var source: ConfigurationSource

    @Flag(help: "Print the output as JSON.") var json = false

    func makeOutput() throws -> CommandOutput {
        do throws(ConfigurationFailure) {
            let (what, notes) = try validateFile()
            guard !json else { return CommandOutput(text: "\(reportJSON(problems: [], notes: notes))\n") }
            let lines = notes.map { Table.sanitized("\(source.file):\($0.line): note: \($0.error)") + "\n" }
            return CommandOutput(text: lines.joined() + "\(source.file): \(what)\n")
        } catch {
            guard json else { throw error }
            return CommandOutput(text: "\(reportJSON(problems: error.problems, notes: []))\n", exitCode: 2)
        }
    }

    /// Returns a line that names the file's kind and says that it is valid, and any notes.
    private func validateFile() throws(ConfigurationFailure) -> (String, notes: [ConfigurationProblem]) {
        let file = source.file
        let bytes = try ConfigurationCompiler.readFile(file, atMost: Limits.policyBytesMaximum)
        switch ConfigurationFileKind(bytes) {
        case .workload:
            let compiled = try ConfigurationCompiler.compile(
                bytes, file: file, trustDomain: source.domain.trustDomain)
            if let trouble = ScheduleValidation.timeZoneError(of: compiled.configuration) {
                throw ConfigurationFailure(
                    file: file, problems: [ConfigurationProblem(line: compiled.scheduleLine, trouble)])
            }
            let egress = try EgressEntryChecks.validateEntries(compiled, file: file)
            return ("\(compiled.configuration.workload) is valid", compiled.notes + egress)
        case .node:
            _ = try NodeConfigurationCompiler.compile(bytes, file: file)
            return ("the file is a valid node config", [])
        case .alerts:
            _ = try AlertsFile.compile(bytes, file: file)
            return ("the file is a valid alerts config", [])
        case .pools:
            _ = try PoolsFile.compile(bytes, file: file)
            return ("the file is a valid list of pools", [])
        case .policy:
            _ = try PolicyFileArgument.compile(bytes, file, .current())
            return ("the file is a valid policy", [])
        }
    }

    private func reportJSON(problems: [ConfigurationProblem], notes: [ConfigurationProblem]) -> JSON {
        func problemsJSON(_ problems: [ConfigurationProblem]) -> JSON {
            .list(
                problems.map { problem in
                    JSON.object([
                        "line": .number(problem.line), "what": .text(problem.error.what),
                        "fix": .text(problem.error.fix),
                    ])
                })
        }
        return .object([
            "file": .text(source.file), "problems": problemsJSON(problems), "notes": problemsJSON(notes),
        ])
    }
}
