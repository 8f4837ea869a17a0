import ReplicatedState

extension StateDirectory {
    private static let nameFile = "replica"
    private static let nameBytes = 16

    /// 16 random bytes, made at the first call: the name by which other replicas know this one.
    ///
    /// The file holds the number of its own inode behind the name, 8 bytes, big-endian. A copy of the directory, or a backup that
    /// was restored, has another, and so gets another name, as does a directory whose name is gone or was cut short: its log is
    /// then another replica's. Under one name the two would write different changes with the same number.
    package func replicaName() throws(DiskFailure) -> [UInt8] {
        let count = StateDirectory.nameBytes + 8
        if case .bytes(let bytes) = try perform(.read(file: StateDirectory.nameFile, offset: 0, count: count)),
            bytes.count == count, try inode(of: StateDirectory.nameFile) == Array(bytes.suffix(8))
        {
            return Array(bytes.prefix(StateDirectory.nameBytes))
        }
        var random = SystemRandomNumberGenerator()
        let name = (0..<StateDirectory.nameBytes).map { _ in UInt8.random(in: .min ... .max, using: &random) }
        _ = try perform(.write(file: StateDirectory.nameFile, offset: 0, name))
        let inode = try inode(of: StateDirectory.nameFile)
        _ = try perform(.write(file: StateDirectory.nameFile, offset: name.count, inode))
        _ = try perform(.sync(file: StateDirectory.nameFile))
        _ = try perform(.syncDirectory)
        return name
    }
}
