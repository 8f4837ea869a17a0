/// The name and path of a volume to include in a snapshot.
struct SnapshotSourceVolume: Equatable {
    /// The name of the extended attribute that identifies a volume. Snapshots omit it, because it is specific to the host.
    static let marker = "user.mesh.volume"

    /// The volume's name, without its namespace.
    let name: String
    /// The path of the volume: a directory, a regular file, or a symbolic link to either.
    let path: String
}
