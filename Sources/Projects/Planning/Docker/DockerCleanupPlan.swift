// Decides which docker containers and volumes can be removed after a migration to mesh. Anything doubtful is kept.

package struct ImportedVolume: Hashable {
    /// The volume's name in docker.
    package let name: String
    /// The volume's name in mesh, as `NAMESPACE/NAME`.
    package let title: String
    /// The digest of the volume's files at the time of the copy.
    package let digest: String

    package init(name: String, title: String, digest: String) {
        self.name = name
        self.title = title
        self.digest = digest
    }
}

package struct DockerCleanupPlan {
    /// The facts about one of docker's volumes.
    package struct Volume {
        package let name: String
        /// The ids of the containers that mount the volume.
        package let users: [String]
        /// The current digest of the volume's files, or nil if the volume wasn't imported.
        package let digest: String?

        package init(name: String, users: [String], digest: String?) {
            self.name = name
            self.users = users
            self.digest = digest
        }
    }

    package enum ReasonToKeep: Equatable {
        case notImported
        case lostInMesh(title: String)
        case changed
        case used
        /// This container mounts the given volume, which is being kept.
        case holdsVolume(String)
        /// The container has data in this directory, outside its volumes.
        case holdsFiles(String)
        /// The volume belongs to a container that is kept, so docker can't remove it.
        case containerStays
    }

    package private(set) var removedContainers: [DockerComposeContainer] = []
    package private(set) var removedVolumes: [String] = []
    package private(set) var keptContainers: [(name: String, reason: ReasonToKeep)] = []
    package private(set) var keptVolumes: [(name: String, reason: ReasonToKeep)] = []

    /// Whether the cleanup leaves nothing in docker except volumes that were never imported into mesh, and the containers that
    /// use them.
    package var isComplete: Bool {
        keptVolumes.allSatisfy { $0.reason == .notImported }
            && keptContainers.allSatisfy { if case .holdsVolume = $0.reason { true } else { false } }
    }

    /// - Parameters:
    ///   - runs: each container's id and start time at the time of the copy.
    ///   - meshVolumes: the volumes that mesh has on any host.
    ///   - ownData: maps a container's id to a directory in which it has data outside its volumes.
    package init(
        containers: [DockerComposeContainer], volumes: [Volume], runs: [String], imports: [ImportedVolume],
        meshVolumes: Set<String>, ownData: [String: String] = [:]
    ) {
        let idle: [DockerComposeContainer] = containers.filter { !$0.isRunning && runs.contains($0.run) }
        for volume in volumes {
            let reason: ReasonToKeep?
            if let imported = imports.first(where: { $0.name == volume.name }) {
                let isUsed: Bool = !Set(volume.users).isSubset(of: idle.map(\.id))
                reason =
                    !meshVolumes.contains(imported.title)
                    ? .lostInMesh(title: imported.title)
                    : volume.digest != imported.digest ? .changed : isUsed ? .used : nil
            } else {
                reason = .notImported
            }
            if let reason {
                keptVolumes.append((volume.name, reason))
            } else {
                removedVolumes.append(volume.name)
            }
        }
        for container in containers {
            // Keep the container of a retained volume, because `docker volume prune` deletes an anonymous volume once its
            // container has been removed. A named volume that was never imported doesn't keep its container.
            let held: String? = container.mounts.filter(\.isVolume).map(\.source).first { name in
                keptVolumes.contains {
                    $0.name == name && ($0.reason != .notImported || DockerCleanupPlan.isAnonymous(name))
                }
            }
            if !idle.contains(where: { $0.id == container.id }) {
                keptContainers.append((container.name, .used))
            } else if let directory = ownData[container.id] {
                keptContainers.append((container.name, .holdsFiles(directory)))
            } else if let held {
                keptContainers.append((container.name, .holdsVolume(held)))
            } else {
                removedContainers.append(container)
            }
        }
        let remaining = Set(containers.map(\.id)).subtracting(removedContainers.map(\.id))
        for volume in volumes
        where removedVolumes.contains(volume.name) && !remaining.isDisjoint(with: volume.users) {
            removedVolumes.removeAll { $0 == volume.name }
            keptVolumes.append((volume.name, .containerStays))
        }
    }

    private static func isAnonymous(_ name: String) -> Bool {
        name.count == 64 && name.allSatisfy(\.isHexDigit)
    }
}
