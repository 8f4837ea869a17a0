// The machine that the docker client's settings select, for commands that use docker's syntax.

import Deployments
import Glibc
import HostSupport

struct DockerEngineSelection {
    let settings: DockerSettings
    let endpoint: DockerSettings.Endpoint

    /// Exports the docker client's options as environment variables, so that they also apply when mesh runs docker itself.
    init(_ options: [String: String]) throws(CommandError) {
        guard options["DOCKER_HOST"] == nil || options["DOCKER_CONTEXT"] == nil else {
            throw CommandError("--host can't be combined with --context", fix: "omit one of them")
        }
        // A non-default `--context` overrides DOCKER_HOST, which describes only the default context.
        if options["DOCKER_CONTEXT"] ?? "default" != "default" { unsetenv("DOCKER_HOST") }
        for (name, value) in options { setenv(name, value, 1) }
        settings = DockerSettings()
        endpoint = try settings.engineEndpoint()
    }

    /// Sets `MESH_HOST` if docker's engine is reached over ssh, and throws for any other kind of remote engine. If `MESH_HOST` is
    /// already set, only checks that a remote engine is on the same machine.
    func setMeshHostFromDockerEndpoint() throws(CommandError) {
        guard endpoint.socket == nil else { return }
        let isSSH: Bool = endpoint.address.hasPrefix("ssh://")
        let subject: String = "\(endpoint.source) names \(endpoint.address)"
        guard let own = try SSHHost.fromEnvironment() else {
            guard isSSH else {
                throw CommandError(
                    "\(subject), but mesh reaches other machines only by ssh; nothing was changed",
                    fix:
                        "set MESH_HOST=ssh://USER@MACHINE for that machine, or DOCKER_HOST=unix:///var/run/docker.sock "
                        + "for this one")
            }
            setenv(SSHHost.variable, "ssh://" + endpoint.authority, 1)
            return
        }
        guard (try? SSHHost(endpoint.authority))?.isSameMachine(as: own, comparingPorts: isSSH) == true else {
            throw CommandError(
                "\(subject), but MESH_HOST names \(own.name); nothing was changed",
                fix: "unset MESH_HOST, or set DOCKER_HOST=unix:///var/run/docker.sock to use MESH_HOST")
        }
    }
}
