import Identity

/// The data that `mesh compose down` or `rm` discards on one host. Volumes are named as `NAMESPACE/NAME`.
package struct ServiceDataDiscardRequest: Hashable, Sendable {
    /// The services that the data belongs to. The requesting host needs an operator key for them.
    package var owners: [WorkloadName]
    /// The volumes to delete. Their copies are deleted too.
    package var removedVolumes: [String] = []
    /// The volumes to rename instead of deleting, so that their services next start with empty volumes.
    package var retiredVolumes: [String] = []
    /// Whether to delete the per-instance volumes that are declared by the images of the services in `owners`.
    package var removesImageVolumes: Bool = false
    /// The services in `owners` whose replicated state is deleted.
    package var removedStates: [WorkloadName] = []

    package init(owners: [WorkloadName]) { self.owners = owners }

    package var volumes: [String] { removedVolumes + retiredVolumes }
}
