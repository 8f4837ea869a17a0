// Which group the replicas of a workload's strong state belong to, on this host.
//
// Theory of operation
//
//   One replica founds a group, once, and all others join it. On a host that knows no others, the first replica to start is the
//   founder; a file beside the replicas' directories tells the later ones. If there are other hosts, one of them might found its
//   own group, so an operator has to decide (`mesh state init`), which writes the file without a founder.
//
//   The file is one line with the group and its founder: `-` for none yet; the name of a replica, which may have been killed
//   before it finished; or `begun`.

import Glibc
import ReplicatedState

package enum GroupFile {
    package static let name = "group"

    private static let nobody = "-"
    private static let begun = "begun"

    package enum Beginning: Equatable {
        /// This replica begins the group, unless its directory has one already.
        case founds(UInt64)
        case joins
        /// Nobody has said which group there is.
        case unknown
    }

    /// - Parameters:
    ///   - parent: the directory that holds the replicas'.
    ///   - replica: the name of the one that starts.
    ///   - mayFound: this host knows no others.
    package static func beginning(
        in parent: String, of replica: [UInt8], mayFound: Bool
    ) throws(StateDirectoryError) -> Beginning {
        try change(parent) { (group, founder) in
            guard let group else {
                guard mayFound else { return (.unknown, nil) }
                let new = random()
                return (.founds(new), (new, hexadecimal(replica)))
            }
            if founder == hexadecimal(replica) { return (.founds(group), nil) }
            if founder == begun { return (.joins, nil) }
            // Take over if the founder's directory is gone, since any group that it began is gone too.
            guard founder == nobody || !isThere(founder, in: parent) else { return (.joins, nil) }
            return (.founds(group), (group, hexadecimal(replica)))
        }
    }

    /// Records that the group is on its founder's disk.
    package static func confirm(in parent: String) throws(StateDirectoryError) {
        _ = try change(parent) { (group, founder) in
            (.unknown, group.flatMap { founder == begun ? nil : ($0, begun) })
        }
    }

    /// Lets the next replica that starts on this host found a group. Returns false if a group exists.
    package static func allow(in parent: String) throws(StateDirectoryError) -> Bool {
        try change(parent) { (group, _) in
            group == nil ? (.unknown, (random(), nobody)) : (.joins, nil)
        } == .unknown
    }

    /// A new group begins with a replica whose files are written already.
    ///
    /// - Parameter write: is given the group's name.
    package static func begin<Failure: Error>(
        in parent: String, _ write: (UInt64) throws(Failure) -> Void
    ) throws -> UInt64 {
        let group = random()
        try write(group)
        _ = try change(parent) { (_, _) in (.unknown, (group, begun)) }
        return group
    }

    // MARK: The file

    private static func change(
        _ parent: String, _ decide: (UInt64?, String) -> (Beginning, (UInt64, String)?)
    ) throws(StateDirectoryError) -> Beginning {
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

    private static func isThere(_ replica: String, in parent: String) -> Bool {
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

    private static func random() -> UInt64 {
        var random = SystemRandomNumberGenerator()
        return UInt64.random(in: 1 ... .max, using: &random)
    }

    private static func hexadecimal(_ bytes: [UInt8]) -> String {
        bytes.reduce(into: "") { text, byte in
            text += (byte < 16 ? "0" : "") + String(byte, radix: 16)
        }
    }
}
