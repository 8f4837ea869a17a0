import Applications
import ArgumentParser
import ConfigFiles
import HostSupport
import Identity
import Orders
import Primitives
import Workloads

struct ConfigPrint: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "print", abstract: "Print a configuration as YAML, with every key.",
        discussion: "Exit codes: 0 success; 2 invalid configuration.")

    @Argument(help: "Config file, or - to read the canonical form from standard input.")
    var file: String = "-"

    @OptionGroup var domain: DomainOption

    func run() throws {
        print(ConfigYAMLWriter.configFileText(try configuration()), terminator: "")
    }

    private func configuration() throws -> WorkloadConfiguration {
        do {
            guard file == "-" else {
                return try ConfigurationSource.workloadConfiguration(
                    file: file, trustDomain: domain.trustDomain)
            }
            let bytes = try FileContent.readStandardInput(atMost: Limits.configurationBytesMaximum)
            return try WorkloadConfiguration(canonical: bytes)
        } catch let error as CBORError {
            throw CommandError(
                "standard input is not a configuration in canonical form (\(error))",
                fix: "pipe the output of \"mesh config compile FILE\" into it", exitCode: 2)
        }
    }
}
