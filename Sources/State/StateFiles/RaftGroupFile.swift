// Records on this host which Raft group the replicas of a workload's strongly consistent state belong to.
//
// Theory of operation
//
//   One replica founds a group, once, and all others join it. On a host that knows no other hosts or has the domain's first root
//   key, the first replica to start is the founder. A file beside the replicas' directories informs the later ones. Any other host
//   might found a second group, so there an operator has to decide with `mesh state init`, which writes the file without a founder.
//
//   The file has one line with the group ID and the founder. The founder is `-` if there is none yet, the name of a replica,
//   which may have been killed before it finished, or `begun` once the group exists on disk.

import Glibc
import ReplicatedState

package enum RaftGroupFile {
    package static let name = "group"

    private static let nobody = "-"
    private static let begun = "begun"

    package enum StartupRole: Equatable {
        /// This replica creates the Raft group with the given ID, unless the replica's directory already holds a group.
        case founds(UInt64)
        case joins
        /// No Raft group has been chosen yet, and this host isn't allowed to create one.
        case unknown
    }

    /// Decides whether a starting replica creates the Raft group or joins an existing one.
    ///
    /// - Parameters:
    ///   - parent: the directory that contains the replicas' directories.
    ///   - replica: the name of the starting replica.
    ///   - mayFound: whether a new group may be created, because this host knows no other hosts or has the domain's first root key.
    package static func chooseAndRecordStartupRole(
        inDirectory parent: String, replicaName replica: [UInt8], mayCreateGroup mayFound: Bool
    ) throws(StateDirectoryError) -> StartupRole {
        try updateGroupFileUnderLock(inDirectory: parent) { (group, founder) in
            guard let group else {
                guard mayFound else { return (.unknown, nil) }
                let new = randomGroupID()
                return (.founds(new), (new, hexadecimal(replica)))
            }
            if founder == hexadecimal(replica) { return (.founds(group), nil) }
            if founder == begun { return (.joins, nil) }
            // This replica creates the Raft group if no replica was chosen to do so, or if the chosen replica's directory was
            // deleted. Deleting that directory also deleted any group that was created in it.
            guard founder == nobody || !replicaExists(founder, in: parent) else { return (.joins, nil) }
            return (.founds(group), (group, hexadecimal(replica)))
        }
    }

    /// Records that the founding replica has stored the Raft group on its disk.
    package static func markGroupCreated(in parent: String) throws(StateDirectoryError) {
        _ = try updateGroupFileUnderLock(inDirectory: parent) { (group, founder) in
            (.unknown, group.flatMap { founder == begun ? nil : ($0, begun) })
        }
    }

    /// Allows the next replica that starts on this host to create the Raft group. Returns false if the file already names a group.
    package static func allowGroupCreation(in parent: String) throws(StateDirectoryError) -> Bool {
        try updateGroupFileUnderLock(inDirectory: parent) { (group, _) in
            group == nil ? (.unknown, (randomGroupID(), nobody)) : (.joins, nil)
        } == .unknown
    }

    /// Creates a new Raft group, and returns its ID. The files of the group's first replica are written before that replica starts.
    ///
    /// - Parameter write: writes the first replica's files, given the group's ID.
    package static func createGroup<Failure: Error>(
        in parent: String, _ write: (UInt64) throws(Failure) -> Void
    ) throws -> UInt64 {
        let group = randomGroupID()
        try write(group)
        _ = try updateGroupFileUnderLock(inDirectory: parent) { (_, _) in (.unknown, (group, begun)) }
        return group
    }

    // MARK: Reading and writing the file

    private static func updateGroupFileUnderLock(
        inDirectory parent: String, decide: (UInt64?, String) -> (StartupRole, (UInt64, String)?)
    ) throws(StateDirectoryError) -> StartupRole {
        let path = "\(parent)/\(name)"
        let file = open(path, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0o600)
        guard file >= 0 else { throw StateDirectoryError("open(\(path))") }
        defer { close(file) }
        guard flock(file, LOCK_EX) == 0 else { throw StateDirectoryError("flock(\(path))") }
        var bytes = [UInt8](repeating: 0, count: 256)
        let count = pread(file, &bytes, bytes.count, 0)
        guard count >= 0 else { throw StateDirectoryError("read(\(path))") }
        let text = String(decoding: bytes.prefix(count), as: UTF8.self)
        let words = text.split(whereSeparator: \.isWhitespace).map(String.init)
        var group: UInt64?
        if let first = words.first {
            group = UInt64(first, radix: 16)
            guard words.count == 2, group != nil else {
                throw StateDirectoryError(
                    "\(path) is corrupt; restore it, or move the directory away",
                    code: EINVAL)
            }
        }
        let (beginning, line) = decide(group, words.last ?? nobody)
        guard let line else { return beginning }
        let written = Array("\(String(line.0, radix: 16)) \(line.1)\n".utf8)
        guard pwrite(file, written, written.count, 0) == written.count,
            ftruncate(file, off_t(written.count)) == 0,
            fsync(file) == 0
        else { throw StateDirectoryError("write(\(path))") }
        let directory = open(parent, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        if directory >= 0 {
            fsync(directory)
            close(directory)
        }
        return beginning
    }

    private static func replicaExists(_ replica: String, in parent: String) -> Bool {
        guard let entries = opendir(parent) else { return true }
        defer { closedir(entries) }
        while let entry = readdir(entries) {
            let name = withUnsafePointer(to: &entry.pointee.d_name) { pointer in
                pointer.withMemoryRebound(to: CChar.self, capacity: 256) { String(cString: $0) }
            }
            guard name.hasPrefix("slot-"), let directory = try? StateDirectory(reading: "\(parent)/\(name)")
            else {
                continue
            }
            if case .bytes(let bytes)? = try? directory.perform(.read(file: "replica", offset: 0, count: 16)),
                hexadecimal(bytes) == replica
            {
                return true
            }
        }
        return false
    }

    private static func randomGroupID() -> UInt64 {
        var random = SystemRandomNumberGenerator()
        return UInt64.random(in: 1 ... .max, using: &random)
    }

    private static func hexadecimal(_ bytes: [UInt8]) -> String {
        bytes.reduce(into: "") { text, byte in
            text += (byte < 16 ? "0" : "") + String(byte, radix: 16)
        }
    }
}
