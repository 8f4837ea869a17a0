import Identity

/// The data that `mesh compose down` or `rm` discards on one host. Volumes are named as `NAMESPACE/NAME`.
package struct ServiceDataDiscardRequest: Hashable, Sendable {
    /// The services that the data belongs to. The requesting host needs an operator key for them.
    package var owners: [WorkloadName]
    /// Volumes that are deleted with their copies.
    package var removedVolumes: [String] = []
    /// Volumes that are renamed, so that the next start has empty ones.
    package var retiredVolumes: [String] = []
    /// Whether the per-instance volumes that the owners' images declare are deleted.
    package var removesImageVolumes: Bool = false
    /// The services in `owners` whose replicated state is deleted.
    package var removedStates: [WorkloadName] = []

    package init(owners: [WorkloadName]) { self.owners = owners }

    package var volumes: [String] { removedVolumes + retiredVolumes }
}
