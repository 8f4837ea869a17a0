// Tests whether this host can give a snapshot's files their owners, before the host agrees to store a copy.
//
// A copy only records the owners in its index; they are applied when the copy is unpacked. The ids that a host can assign form a
// range from 0, so one test `chown` to the highest user and group id covers all files. The file `owners` in the snapshot store
// caches an upper bound of the ids, so that each update reads only the changes.

import Glibc
import HostSupport
import SystemIO

struct HighestSnapshotOwnerIDs: Equatable {
    struct UnusableOwnersError: Error {
        /// The highest ids in the snapshot, as `USER:GROUP`.
        let highest: String

        var error: CommandError {
            CommandError(
                "cannot preserve file ownership: the data uses ids up to \(highest)",
                fix: "give the host's user subordinate ids; mesh check on that host shows how")
        }
    }

    private var user: UInt32 = 0
    private var group: UInt32 = 0

    /// The tags of the POSIX ACL entries for a named user and a named group.
    private static let (userTag, groupTag): (UInt8, UInt8) = (2, 8)

    init(of index: PagedIndex) throws {
        try index.forEachNode { _, named in raiseToCoverOwners(of: named.node) }
    }

    /// Reads the cached upper bound of the user and group ids from the file `owners` in `directory`. If there is no valid cache,
    /// computes the highest ids from `index`.
    init(cachedIn directory: String, of index: PagedIndex) throws {
        let ids: [UInt32] = (FileBytes.readText(directory + "/owners") ?? "").split(separator: ":").compactMap
        {
            UInt32($0)
        }
        guard ids.count == 2 else {
            try self.init(of: index)
            return
        }
        self.init(user: ids[0], group: ids[1])
    }

    private init(user: UInt32, group: UInt32) { (self.user, self.group) = (user, group) }

    mutating func raiseToCoverOwners(of node: SnapshotIndex.SnapshotInode) {
        (user, group) = (max(user, node.user), max(group, node.group))
        for attribute in node.attributes where attribute.name.starts(with: "system.posix_acl_".utf8) {
            // An ACL is a four-byte header, followed by entries that consist of tag, permissions, and a little-endian id.
            for start in stride(from: 4, through: attribute.value.count - 8, by: 8) {
                let id: UInt32 = attribute.value[start + 4..<start + 8].reversed().reduce(0) {
                    $0 << 8 | UInt32($1)
                }
                if attribute.value[start] == HighestSnapshotOwnerIDs.userTag { user = max(user, id) }
                if attribute.value[start] == HighestSnapshotOwnerIDs.groupTag { group = max(group, id) }
            }
        }
    }

    /// Throws if this host can't assign the index's file owners in `directory`.
    func requireAssignable(for index: PagedIndex, in directory: String) throws {
        var bound: HighestSnapshotOwnerIDs = self
        // If the cached highest ids can't be assigned, recompute them from the index, because the file with the highest id may
        // have been deleted since.
        if try !bound.passesTrialChown(in: directory) {
            bound = try HighestSnapshotOwnerIDs(of: index)
            guard try bound != self && bound.passesTrialChown(in: directory) else {
                throw UnusableOwnersError(highest: bound.text)
            }
        }
        try? FileBytes.updateIfChanged(directory + "/owners", with: Array(bound.text.utf8), isDurable: true)
    }

    private var text: String { "\(user):\(group)" }

    private func passesTrialChown(in directory: String) throws -> Bool {
        guard user != 0 || group != 0 else { return true }
        let trial: String = directory + "/owners.trial"
        unlink(trial)
        defer { unlink(trial) }
        do throws(FileError) { try FileBytes.create(trial, with: [], isDurable: false) } catch {
            throw FileWriteErrors.unwritable(trial, code: error.code)
        }
        return try UserNamespaceRunner.runInUserNamespace(["chown", "+\(user):+\(group)", "--", trial])
            .hasSucceeded
    }
}
