import ArgumentParser
import HostSupport
import Inspection

struct ViewOptions: ParsableArguments {
    @Flag(help: "Only the local host, instead of the whole domain.") var local = false

    @Option(help: ArgumentHelp("Only the given host, as listed by mesh hosts.", valueName: "name")) var host:
        String?

    var value: HostQueryScope { HostQueryScope(local: local, host: host) }

    func validate() throws {
        guard !local || host == nil else { throw ValidationError("--local can't be combined with --host") }
    }
}

extension DomainQuerySession {
    /// Prints the pending warning to standard error immediately, for long-running commands.
    mutating func printPendingWarning() { StandardError.write(takeAccumulatedWarnings()) }
}
