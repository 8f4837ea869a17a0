// A small file that is sent with a workload's deployment order to the hosts that may run the workload. The file is a whole
// volume, as a secret is, or one of the files of a volume that is sent this way.

import Primitives

package struct EmbeddedFile: Hashable, Sendable {
    /// The volume's name, without the workload's namespace. If the volume is a directory, the file's path inside it follows.
    package var name: String
    package var mode: UInt32
    package var user: UInt32
    package var group: UInt32
    package var content: [UInt8]

    package init(name: String, mode: UInt32, user: UInt32, group: UInt32, content: [UInt8]) {
        self.name = name
        self.mode = mode
        self.user = user
        self.group = group
        self.content = content
    }

    var item: CBOR {
        .array([.text(name), .bytes(content)] + [mode, user, group].map { .unsigned(UInt64($0)) })
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "carried file")
        try self.init(
            name: fields.text(0), mode: fields.integer(2), user: fields.integer(3), group: fields.integer(4),
            content: fields.bytes(1))
        // Validate the name, because it becomes a path below its namespace's directory.
        let parts = name.split(separator: "/", omittingEmptySubsequences: false)
        guard (1...512).contains(name.utf8.count), !name.utf8.contains(0),
            parts.allSatisfy({ (1...255).contains($0.utf8.count) && $0 != "." && $0 != ".." })
        else { throw .unexpected(field: "name of a carried file") }
    }
}
