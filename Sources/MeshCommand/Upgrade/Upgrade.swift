import Agent
import ArgumentParser
import Glibc
import HostSupport
import Volumes

struct Upgrade: Command {
    static let configuration = CommandConfiguration(
        commandName: "upgrade",
        abstract: "Bring all hosts to a new release of mesh, while their programs run on.",
        discussion: """
            Upgrades host by host, this one first, and workload by workload. New connections wait for a moment, and those that \
            stay open are reset once; a gateway resets none. Leaders of strong states go last. A host whose new sidecar \
            isn't ready in time goes back to its former executables, and the upgrade stops. Other hosts need an operator's \
            key for '*/*' here.

            Exit codes: 0 all run the release, or would; 1 the upgrade has stopped, or a host or a sidecar was left out.
            """)

    @Argument(
        help:
            "A Debian package, or a directory with the five executables; without it, those beside this mesh.",
        completion: .file())
    var release: String?

    @Flag(help: "Show the sidecars and connections that it would affect, and change nothing.") var plan =
        false

    @Option(
        help: ArgumentHelp(
            "How long an instance waits for its callers' connections, where others can serve.",
            valueName: "seconds"))
    var wait = 60

    @Option(help: ArgumentHelp("How long a new sidecar may take until it is ready.", valueName: "seconds"))
    var readyWithin = 10

    @OptionGroup var view: ViewOptions
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard UpgradeRequest.secondsRange.contains(wait) else {
            throw ValidationError("--wait \(wait) isn't between 0 and 3600 seconds")
        }
        guard readyWithin > 0, UpgradeRequest.secondsRange.contains(readyWithin) else {
            throw ValidationError("--ready-within \(readyWithin) isn't between 1 and 3600 seconds")
        }
    }

    func answer() throws -> CommandOutput {
        let source = try ReleaseSource(release ?? ProgramSearch.ownDirectory, options.directories.paths)
        var request = UpgradeRequest(
            digests: source.files.mapValues(\.digest), waitSeconds: wait, readySeconds: readyWithin)
        request.debianPackage = source.debianPackage
        let upgrade = try DomainUpgrade(request, from: source, view, options.directories.paths)
        upgrade.isQuiet = options.json
        try upgrade.makePlans()
        let pins: String = PinnedOrders.notes(options.directories.paths).map { Table.visible($0) + "\n" }
            .joined()
        if !plan { try upgrade.carryOut() }
        return CommandOutput(
            text: options.json ? "\(upgrade.json)\n" : "", exitCode: upgrade.isWhole ? 0 : 1,
            warning: pins + upgrade.notes.map { Table.visible("mesh: \($0)") + "\n" }.joined())
    }
}
