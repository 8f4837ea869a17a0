// A compose project in a docker engine, beside the same project as mesh has read it.

import Identity
import Workloads

package struct MovingProject {
    /// A service of the files.
    package struct Service {
        package let name: String
        package let workload: WorkloadName
        /// The targets of all its volumes and binds.
        package let targets: [String]
        /// The mounts that have a role.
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
    /// The names in docker of the files' named volumes that exist there, by `NAMESPACE/NAME`.
    package var namedVolumes: [String: String] = [:]
    /// The names in docker of the volumes that `driver_opts` puts in a host's directory or in memory.
    package var redirectedVolumes: Set<String> = []
    /// All volumes that docker compose has made for the project.
    package var labelledVolumes: [String] = []
    package var containers: [ComposeContainer] = []
    /// Volumes that mesh has on any host, and that a copy must not replace.
    package var protectedVolumes: Set<String> = []

    package init(namespace: String) { self.namespace = namespace }
}

package struct ComposeContainer {
    package struct Mount {
        package let isVolume: Bool
        /// A volume's name, or a bind's path.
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
    /// Whether `docker compose run` has made it.
    package var isOneOff: Bool = false
    /// The options that name the compose files that it was made from, quoted for a shell.
    package var fileOptions: String = ""
    package var image: String = ""
    package var isRunning: Bool = false
    /// Differs after each start.
    package var run: String = ""
    /// As `docker update --restart` takes it.
    package var restart: String = "no"
    package var mounts: [Mount] = []

    package init(id: String, name: String, service: String) {
        self.id = id
        self.name = name
        self.service = service
    }
}
