import ArgumentParser
import HostSupport
import Inspection

struct ViewOptions: ParsableArguments {
    @Flag(help: "Only this host, not the others of its domain.") var local = false

    @Option(help: ArgumentHelp("Only that host, as mesh hosts lists it.", valueName: "name")) var host:
        String?

    var value: HostSelection { HostSelection(local: local, host: host) }

    func validate() throws {
        guard !local || host == nil else { throw ValidationError("--local and --host exclude each other") }
    }
}

extension DomainView {
    /// For long-running commands.
    mutating func tellWarning() { StandardError.write(takeWarning()) }
}
