// Decides which set-ID bits a change to a file clears. The kernel leaves that to the server, but doesn't send the caller's
// supplementary groups or capabilities. The server reads them from /proc, and only if the file has such a bit.

package struct CallerPrivileges {
    package static let setIDBits: UInt32 = 0o6000

    private let user: UInt32
    private var groups: [UInt32]
    private var capabilities: UInt64 = 0

    /// - Parameter status: the contents of the caller's /proc/PID/status. Without them the caller has no further privileges.
    package init(user: UInt32, group: UInt32, status: String) {
        self.user = user
        groups = [group]
        for line in status.split(separator: "\n") {
            let words: [Substring] = line.split { $0 == " " || $0 == "\t" }
            if words.first == "Groups:" { groups += words.compactMap { UInt32($0) } }
            if words.first == "CapEff:" { capabilities = words.last.flatMap { UInt64($0, radix: 16) } ?? 0 }
        }
    }

    /// Returns whether the caller owns the file, or has CAP_FOWNER.
    package func mayChangeMode(of file: FUSEFileStatus) -> Bool {
        user == file.user || capabilities & 1 << 3 != 0
    }

    /// Returns the bits that a write or a chown(2) by the caller clears. Without the group's execute bit, the set-group-ID bit
    /// grants nothing, and it stays if the caller is in the group or has CAP_FSETID.
    package func clearedBits(of file: FUSEFileStatus) -> UInt32 {
        guard !file.isDirectory else { return 0 }
        let keepsGroupBit: Bool =
            file.mode & 0o010 == 0 && (groups.contains(file.group) || capabilities & 1 << 4 != 0)
        return file.mode & (keepsGroupBit ? 0o4000 : CallerPrivileges.setIDBits)
    }
}
