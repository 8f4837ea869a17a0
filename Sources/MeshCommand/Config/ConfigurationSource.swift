import ArgumentParser
import Primitives
import SidecarProtocol
import SystemIO

struct DomainOption: ParsableArguments {
    @Option(
        name: .customLong("trust-domain"),
        help: "The trust domain, for names that spell it out; by default this host's.")
    var given: String?

    var trustDomain: String? { given ?? TrustFiles.ownDomain(.current()) }
}

/// The config file that a verb is given.
struct ConfigurationSource: ParsableArguments {
    @Argument(help: "The config file; or -, for standard input.")
    var file: String

    @OptionGroup var domain: DomainOption

    static func compiled(
        _ file: String, _ trustDomain: String?
    ) throws(ConfigurationFailure) -> WorkloadConfiguration {
        try compile(file, trustDomain).configuration
    }

    static func compile(
        _ file: String, _ trustDomain: String?
    ) throws(ConfigurationFailure) -> CompiledConfiguration {
        try ConfigurationCompiler.compile(try content(file), file: file, trustDomain: trustDomain)
    }

    static func content(
        _ file: String, atMost maximum: Int = Limits.configurationBytesMaximum
    ) throws(ConfigurationFailure) -> [UInt8] {
        do throws(Complaint) {
            // One byte more than may be read tells a file at the limit from a longer one.
            let limit = maximum + 1
            return file == "-"
                ? try FileContent.standardInput(atMost: limit) : try FileContent.read(file, atMost: limit)
        } catch {
            let problem = ConfigurationProblem(line: 1, error.what, fix: error.fix)
            throw ConfigurationFailure(file: file, problems: [problem])
        }
    }
}
