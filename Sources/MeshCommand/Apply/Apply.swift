// `mesh apply`: starts the workloads that files specify, and keeps them running.

import ArgumentParser
import Identity
import Primitives
import SidecarProtocol

struct Apply: ProjectCommand {
    static let configuration = CommandConfiguration(
        commandName: "apply", abstract: "Deploy workloads from files and keep them running.",
        discussion: """
            Programs are restarted when they exit, survive a logout, and start again after a reboot. \
            Applying a file again applies only the changes: access rules take effect while the program runs, \
            and other changes restart it. Deleting a file does not remove its workloads; use mesh rm.

            Exit codes: 0 all workloads are running; 1 a workload is not running; 2 invalid file, nothing \
            was changed.
            """)

    @Argument(
        help: """
            Compose files, Kubernetes manifests, config files that start with "mesh: 1", Procfiles, systemd \
            services, or directories of these (default: the compose file in the current directory).
            """,
        completion: .file())
    var files: [String] = []

    @Flag(help: "Show the changes without making them.") var diff = false

    @Option(name: .customLong("on"), help: "Run the workloads only on this host.") var host: String?

    @Option(
        name: .customLong("invite"),
        help: "Also print a join token for this many new hosts (mesh join TOKEN)."
    )
    var guests = 0

    @Flag(help: "Pull images again, and rebuild services that have a build section.") var pull = false
    @Flag(help: "Rebuild services that have a build section, without pulling other images.") var build = false

    @OptionGroup var compose: ComposeOptions
    @OptionGroup var docker: DockerOptions
    @OptionGroup var domain: DomainOption
    @OptionGroup var options: ReportOptions

    var request: ParsedProjectCommand {
        var request = ParsedProjectCommand(.apply, files: files, compose, options)
        request.addEnabledFlags([.detach: true, .diff: diff, .pull: pull, .build: build])
        (request.host, request.invitations, request.givenTrustDomain) = (host, guests, domain.given)
        docker.applyOptions(to: &request)
        return request
    }

    func validate() throws {
        guard (0...Limits.invitationHostsMaximum).contains(guests) else {
            throw ValidationError(
                "--invite \(guests) is out of range; use 1 to \(Limits.invitationHostsMaximum)")
        }
        guard !docker.fromDocker || !(diff || pull) else {
            throw ValidationError("--from-docker can't be combined with --diff or --pull")
        }
        guard guests == 0 || !(diff || options.json) else {
            throw ValidationError("--invite can't be combined with --diff or --json; use mesh invite --json")
        }
    }
}
