import ArgumentParser
import ConfigFiles
import HostClient
import HostSupport
import Primitives
import SystemIO
import Workloads

struct DomainOption: ParsableArguments {
    @Option(
        name: .customLong("trust-domain"),
        help: "Trust domain for fully qualified names (default: this host's).")
    var given: String?

    var trustDomain: String? { given ?? StoredTrustState.trustDomainName(.current()) }
}

/// The command-line arguments that specify a config file.
struct ConfigurationSource: ParsableArguments {
    @Argument(help: "Config file, or - for standard input.")
    var file: String

    @OptionGroup var domain: DomainOption

    static func workloadConfiguration(
        file: String, trustDomain: String?
    ) throws(ConfigurationFailure) -> WorkloadConfiguration {
        try compile(file, trustDomain).configuration
    }

    static func compile(
        _ file: String, _ trustDomain: String?
    ) throws(ConfigurationFailure) -> CompiledConfiguration {
        try ConfigurationCompiler.compile(
            try ConfigurationCompiler.readFile(file), file: file, trustDomain: trustDomain)
    }
}
