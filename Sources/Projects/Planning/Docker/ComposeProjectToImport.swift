// A compose project to import: its state in a docker engine, together with its definition as mesh has parsed it.

import Identity
import Workloads

package struct ComposeProjectToImport {
    /// A service defined in the compose files.
    package struct Service {
        package let name: String
        package let workload: WorkloadName
        /// The container paths of all the service's volumes and bind mounts.
        package let targets: [String]
        /// The service's mounts that mesh has assigned a role, such as data or scratch.
        package let mounts: [Mount]

        package init(name: String, workload: WorkloadName, targets: [String], mounts: [Mount]) {
            self.name = name
            self.workload = workload
            self.targets = targets
            self.mounts = mounts
        }
    }

    package let namespace: String
    package var services: [Service] = []
    /// Maps `NAMESPACE/NAME` to the docker name, for each named volume in the compose files that exists in docker.
    package var namedVolumes: [String: String] = [:]
    /// The docker names of the volumes that `driver_opts` places in a host directory or in memory.
    package var redirectedVolumes: Set<String> = []
    /// The named volumes that docker compose has created for the project.
    package var labelledVolumes: [String] = []
    package var containers: [DockerComposeContainer] = []
    /// The volumes that mesh already has on some host, and that the import must not replace with copies of docker's volumes.
    /// Empty with `--replace`.
    package var protectedVolumes: Set<String> = []

    package init(namespace: String) { self.namespace = namespace }
}

package struct DockerComposeContainer {
    package struct Mount {
        package let isVolume: Bool
        /// The volume's name, or the bind mount's host path.
        package let source: String
        package let target: String
        package let isWritable: Bool

        package init(isVolume: Bool, source: String, target: String, isWritable: Bool) {
            self.isVolume = isVolume
            self.source = source
            self.target = target
            self.isWritable = isWritable
        }
    }

    package let id: String
    package let name: String
    package let service: String
    /// Whether the container was created by `docker compose run`.
    package var isOneOff: Bool = false
    /// The shell-quoted `-f` options for the compose files that the container was created from.
    package var fileOptions: String = ""
    package var image: String = ""
    package var isRunning: Bool = false
    /// Identifies the container's current run by the container's id and start time. The value changes at every start.
    package var run: String = ""
    /// The restart policy, in the syntax of `docker update --restart`.
    package var restart: String = "no"
    package var mounts: [Mount] = []

    package init(id: String, name: String, service: String) {
        self.id = id
        self.name = name
        self.service = service
    }
}
