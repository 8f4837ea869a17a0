import Agent
import ArgumentParser
import Glibc
import HostSupport
import Volumes

struct Upgrade: Command {
    static let configuration = CommandConfiguration(
        commandName: "upgrade",
        abstract: "Upgrade mesh on all hosts without stopping their programs.",
        discussion: """
            Upgrades one host at a time, starting with this host, and one workload at a time. New \
            connections are briefly delayed, and connections that stay open are reset once; a gateway resets \
            none. Leaders of strong states are upgraded last. If a new sidecar isn't ready in time, its host \
            rolls back to the previous executables, and the upgrade stops. Upgrading other hosts requires an \
            operator key for '*/*' on this host.

            Exit codes: 0 all hosts run the release (with --plan: would run it); 1 the upgrade stopped, or a \
            host or sidecar was skipped.
            """)

    @Argument(
        help:
            """
            A Debian package, or a directory with the five executables (default: the directory of this \
            executable).
            """,
        completion: .file())
    var release: String?

    @Flag(help: "Show the affected sidecars and connections, without changing anything.") var plan =
        false

    @Option(
        help: ArgumentHelp(
            "Time to wait for an instance's connections to close, if other instances can serve.",
            valueName: "seconds"))
    var wait = 60

    @Option(help: ArgumentHelp("Time to wait for a new sidecar to become ready.", valueName: "seconds"))
    var readyWithin = 10

    @OptionGroup var view: ViewOptions
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard UpgradeStepRequest.secondsRange.contains(wait) else {
            throw ValidationError("--wait \(wait) isn't between 0 and 3600 seconds")
        }
        guard readyWithin > 0, UpgradeStepRequest.secondsRange.contains(readyWithin) else {
            throw ValidationError("--ready-within \(readyWithin) isn't between 1 and 3600 seconds")
        }
    }

    func makeOutput() throws -> CommandOutput {
        let source = try UpgradeSourceFiles(release ?? ProgramSearch.ownDirectory, options.directories.paths)
        var request = UpgradeStepRequest(
            digests: source.files.mapValues(\.digest), waitSeconds: wait, readySeconds: readyWithin)
        request.debianPackage = source.debianPackage
        let upgrade = try DomainUpgrade(request, from: source, view, options.directories.paths)
        upgrade.isQuiet = options.json
        try upgrade.planAndPrintUpgrades()
        let pins: String = LegacyServiceHostPinning.upgradeNotesForPinnedServices(options.directories.paths)
            .map {
                Table.sanitized($0) + "\n"
            }
            .joined()
        if !plan { try upgrade.upgradeHosts() }
        return CommandOutput(
            text: options.json ? "\(upgrade.json)\n" : "", exitCode: upgrade.isComplete ? 0 : 1,
            warning: pins + upgrade.notes.map { Table.sanitized("mesh: \($0)") + "\n" }.joined())
    }
}
