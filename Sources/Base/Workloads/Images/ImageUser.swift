// The user that an image's program runs as, resolved with the image's own /etc/passwd and /etc/group.

import Primitives

package struct ImageUser: Hashable, Sendable {
    package var userID: UInt32
    package var groupID: UInt32
    /// The supplementary groups.
    package var groups: [UInt32]
    package var home: String

    /// Resolves a user and an optional group.
    ///
    /// - Parameters:
    ///   - text: `www-data`, `33`, `33:33` or `www-data:www-data`; empty for root.
    ///   - passwd: the contents of the image's /etc/passwd; empty if it has none.
    ///   - group: the contents of the image's /etc/group.
    package init(_ text: String, passwd: [UInt8], group: [UInt8]) throws(ConfigurationError) {
        let parts = text.split(separator: ":", maxSplits: 1, omittingEmptySubsequences: false).map(
            String.init)
        let wanted = parts[0].isEmpty ? "0" : parts[0]
        let users = ImageUser.parseAccountFile(passwd, minimumFields: 6)
        let number = UInt32(wanted)
        // Look up the text as a user name first, even if it consists of digits, and then as a user id.
        let known =
            users.first { $0[0] == wanted } ?? number.flatMap { id in users.first { UInt32($0[2]) == id } }
        guard let userID = known.flatMap({ UInt32($0[2]) }) ?? number else {
            throw ConfigurationError(
                "the image has no user \(wanted)",
                fix: "use a user from its /etc/passwd, or a number such as 1000:1000")
        }
        self.userID = userID
        home = known.map { $0[5] } ?? ""
        if home.isEmpty { home = "/" }
        let lines = ImageUser.parseAccountFile(group, minimumFields: 4)
        if parts.count == 2, !parts[1].isEmpty {
            let named = lines.first { $0[0] == parts[1] }.flatMap { UInt32($0[2]) }
            guard let id = named ?? UInt32(parts[1]) else {
                throw ConfigurationError(
                    "the image has no group \(parts[1])", fix: "use a group from its /etc/group, or a number")
            }
            groupID = id
            // An explicit group means no supplementary groups.
            groups = []
            return
        }
        groupID = known.flatMap { UInt32($0[3]) } ?? 0
        let own = groupID
        let name = known?[0]
        groups = lines.filter { line in
            name.map { name in line[3].split(separator: ",").contains { $0 == name } } ?? false
        }.compactMap { UInt32($0[2]) }.filter { $0 != own }
    }

    /// Splits a passwd or group file into lines of colon-separated fields, skipping comments and lines with fewer than `fields` fields.
    private static func parseAccountFile(_ file: [UInt8], minimumFields fields: Int) -> [[String]] {
        file.split(separator: UInt8(ascii: "\n")).compactMap { line in
            guard line.first != UInt8(ascii: "#") else { return nil }
            let parts = line.split(separator: UInt8(ascii: ":"), omittingEmptySubsequences: false)
            return parts.count >= fields ? parts.map { String(decoding: $0, as: UTF8.self) } : nil
        }
    }
}
