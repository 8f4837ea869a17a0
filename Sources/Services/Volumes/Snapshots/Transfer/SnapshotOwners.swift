// Tests whether this host can give a snapshot's files their owners, before it promises to hold a copy.
//
// A copy keeps its owners in the index, and only unpacking applies them. The usable ids are a range from 0, so a trial with the
// highest user and group answers for all files. The store's file `owners` caches an upper bound, so a round reads only changes.

import Glibc
import HostSupport
import SystemIO

struct SnapshotOwners: Equatable {
    struct Unusable: Error {
        /// `USER:GROUP`
        let highest: String

        var error: CommandError {
            CommandError(
                "cannot preserve file ownership: the data uses ids up to \(highest)",
                fix: "give the host's user subordinate ids; mesh check on that host shows how")
        }
    }

    private var user: UInt32 = 0
    private var group: UInt32 = 0

    /// The tags of an ACL's entries that name a user and a group.
    private static let (userTag, groupTag): (UInt8, UInt8) = (2, 8)

    init(of index: PagedIndex) throws {
        try index.forEachNode { _, named in add(named.node) }
    }

    /// The cached bound of the index that a store holds.
    init(cachedIn directory: String, of index: PagedIndex) throws {
        let ids: [UInt32] = (FileBytes.text(directory + "/owners") ?? "").split(separator: ":").compactMap {
            UInt32($0)
        }
        guard ids.count == 2 else {
            try self.init(of: index)
            return
        }
        self.init(user: ids[0], group: ids[1])
    }

    private init(user: UInt32, group: UInt32) { (self.user, self.group) = (user, group) }

    mutating func add(_ node: SnapshotIndex.Node) {
        (user, group) = (max(user, node.user), max(group, node.group))
        for attribute in node.attributes where attribute.name.starts(with: "system.posix_acl_".utf8) {
            // A header of four bytes precedes the entries: tag, permissions, and id in little-endian order.
            for start in stride(from: 4, through: attribute.value.count - 8, by: 8) {
                let id: UInt32 = attribute.value[start + 4..<start + 8].reversed().reduce(0) {
                    $0 << 8 | UInt32($1)
                }
                if attribute.value[start] == SnapshotOwners.userTag { user = max(user, id) }
                if attribute.value[start] == SnapshotOwners.groupTag { group = max(group, id) }
            }
        }
    }

    /// Throws if the index can't be unpacked in this directory.
    func require(for index: PagedIndex, in directory: String) throws {
        var bound: SnapshotOwners = self
        // The file with the highest id may have been deleted since.
        if try !bound.areUsable(in: directory) {
            bound = try SnapshotOwners(of: index)
            guard try bound != self && bound.areUsable(in: directory) else {
                throw Unusable(highest: bound.text)
            }
        }
        try? FileBytes.update(directory + "/owners", with: Array(bound.text.utf8), isDurable: true)
    }

    private var text: String { "\(user):\(group)" }

    private func areUsable(in directory: String) throws -> Bool {
        guard user != 0 || group != 0 else { return true }
        let trial: String = directory + "/owners.trial"
        unlink(trial)
        defer { unlink(trial) }
        do throws(FileError) { try FileBytes.create(trial, with: [], isDurable: false) } catch {
            throw WriteFailure.unwritable(trial, code: error.code)
        }
        return try UserNamespaceRun.run(["chown", "+\(user):+\(group)", "--", trial]).hasSucceeded
    }
}
