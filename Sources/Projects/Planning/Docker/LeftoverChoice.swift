// Decides which of docker's containers and volumes may go after a migration. In doubt they stay.

package struct ImportedVolume: Hashable {
    /// In docker.
    package let name: String
    /// In mesh, as `NAMESPACE/NAME`.
    package let title: String
    /// Of the files as they were copied.
    package let digest: String

    package init(name: String, title: String, digest: String) {
        self.name = name
        self.title = title
        self.digest = digest
    }
}

package struct LeftoverChoice {
    /// The facts about one of docker's volumes.
    package struct Volume {
        package let name: String
        /// The ids of the containers that have the volume.
        package let users: [String]
        /// Nil for a volume that wasn't imported.
        package let digest: String?

        package init(name: String, users: [String], digest: String?) {
            self.name = name
            self.users = users
            self.digest = digest
        }
    }

    package enum Reason: Equatable {
        case notImported
        case lostInMesh(title: String)
        case changed
        case used
        /// The container is the only reference to a volume that stays.
        case holdsVolume(String)
        /// The container's own files have data in this directory.
        case holdsFiles(String)
        /// docker can't remove the volume of a container that stays.
        case containerStays
    }

    package private(set) var removedContainers: [ComposeContainer] = []
    package private(set) var removedVolumes: [String] = []
    package private(set) var keptContainers: [(name: String, reason: Reason)] = []
    package private(set) var keptVolumes: [(name: String, reason: Reason)] = []

    /// Whether only volumes that were never imported stay, with their containers.
    package var isComplete: Bool {
        keptVolumes.allSatisfy { $0.reason == .notImported }
            && keptContainers.allSatisfy { if case .holdsVolume = $0.reason { true } else { false } }
    }

    /// - Parameters:
    ///   - runs: the last run of each container at the time of the copy.
    ///   - meshVolumes: the volumes that mesh has on any host.
    ///   - ownData: a directory with data outside the volumes, by the container's id.
    package init(
        containers: [ComposeContainer], volumes: [Volume], runs: [String], imports: [ImportedVolume],
        meshVolumes: Set<String>, ownData: [String: String] = [:]
    ) {
        let idle: [ComposeContainer] = containers.filter { !$0.isRunning && runs.contains($0.run) }
        for volume in volumes {
            let reason: Reason?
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
            // `docker volume prune` deletes an anonymous volume once its container is gone.
            let held: String? = container.mounts.filter(\.isVolume).map(\.source).first { name in
                keptVolumes.contains {
                    $0.name == name && ($0.reason != .notImported || LeftoverChoice.isAnonymous(name))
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
