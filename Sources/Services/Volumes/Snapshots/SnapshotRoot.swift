/// A volume as a snapshot reads it.
struct SnapshotRoot: Equatable {
    /// The extended attribute that identifies a volume. It belongs to the host, so snapshots leave it out.
    static let marker = "user.mesh.volume"

    /// The volume's name, without its namespace.
    let name: String
    /// A directory, a regular file, or a link to one of them.
    let path: String
}
