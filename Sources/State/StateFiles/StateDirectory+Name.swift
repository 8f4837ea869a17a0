import ReplicatedState

extension StateDirectory {
    private static let nameFile = "replica"
    private static let nameBytes = 16

    /// Returns the name by which other replicas know this one: 16 random bytes, generated on the first call.
    ///
    /// The name file stores its own inode number after the name (8 bytes, big-endian). In a copied or restored directory that
    /// inode differs, so a new name is generated. Otherwise the copy and the original would write different changes under the
    /// same change ID. A new name is also generated if the name file is missing or truncated. After a name change, the existing
    /// log counts as another replica's log.
    package func replicaName() throws(DiskFailure) -> [UInt8] {
        let count = StateDirectory.nameBytes + 8
        if case .bytes(let bytes) = try perform(.read(file: StateDirectory.nameFile, offset: 0, count: count)),
            bytes.count == count, try inodeNumberBytes(of: StateDirectory.nameFile) == Array(bytes.suffix(8))
        {
            return Array(bytes.prefix(StateDirectory.nameBytes))
        }
        var random = SystemRandomNumberGenerator()
        let name = (0..<StateDirectory.nameBytes).map { _ in UInt8.random(in: .min ... .max, using: &random) }
        _ = try perform(.write(file: StateDirectory.nameFile, offset: 0, name))
        let inode = try inodeNumberBytes(of: StateDirectory.nameFile)
        _ = try perform(.write(file: StateDirectory.nameFile, offset: name.count, inode))
        _ = try perform(.sync(file: StateDirectory.nameFile))
        _ = try perform(.syncDirectory)
        return name
    }
}
