// `mesh apply`: starts the workloads that files specify, and keeps them running.

import ArgumentParser
import Identity
import Primitives
import SidecarProtocol

struct Apply: ProjectCommand {
    static let configuration = CommandConfiguration(
        commandName: "apply", abstract: "Run the workloads of files, and keep them running.",
        discussion: """
            A program that ends is restarted, survives a logout, and returns after a reboot. Applying \
            a file again applies its differences: access rules take effect while the program runs, \
            and other changes restart it. A workload whose file is gone stays, until mesh rm.

            Exit codes: 0 all run; 1 one doesn't; 2 a file is wrong, and nothing was changed.
            """)

    @Argument(
        help: """
            Compose files, Kubernetes manifests, config files that begin with "mesh: 1", Procfiles, systemd services, \
            or directories of them; by default the compose file of this directory.
            """,
        completion: .file())
    var files: [String] = []

    @Flag(help: "Show the changes without making them.") var diff = false

    @Option(name: .customLong("on"), help: "Run it on this host of the domain, and on no other.") var host:
        String?

    @Option(
        name: .customLong("invite"),
        help:
            "Also print a join token for this many further hosts (mesh join TOKEN)."
    )
    var guests = 0

    @Flag(help: "Pull images again, and rebuild those with build:.") var pull = false
    @Flag(help: "Rebuild the images with build:, and pull no others.") var build = false

    @OptionGroup var compose: ComposeOptions
    @OptionGroup var docker: DockerOptions
    @OptionGroup var domain: DomainOption
    @OptionGroup var options: ReportOptions

    var request: ProjectRequest {
        var request = ProjectRequest(.apply, files: files, compose, options)
        request.set([.detach: true, .diff: diff, .pull: pull, .build: build])
        (request.host, request.invitations, request.givenTrustDomain) = (host, guests, domain.given)
        docker.fill(&request)
        return request
    }

    func validate() throws {
        guard (0...Limits.invitationHostsMaximum).contains(guests) else {
            throw ValidationError(
                "--invite \(guests) is not possible; use 1 to \(Limits.invitationHostsMaximum)")
        }
        guard !docker.fromDocker || !(diff || pull) else {
            throw ValidationError("--from-docker can't be combined with --diff or --pull")
        }
        guard guests == 0 || !(diff || options.json) else {
            throw ValidationError("--invite can't be combined with --diff or --json; use mesh invite --json")
        }
    }
}
