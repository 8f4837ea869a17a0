// A project's files in a canonical encoding without timestamps, so that the digest doesn't depend on when the files were checked out.

import Identity
import Primitives
import Workloads

package struct FileArchive: Equatable {
    package struct Entry: Equatable {
        package enum Kind: UInt64 { case file, directory, link }

        /// The path relative to the archive's root.
        package var path: String
        package var kind: Kind
        package var mode: UInt32
        /// The user id of the file's owner. `user` and `group` are normally 0. Both hold the real ids if the file was read with
        /// the option `isExact`. In the archives of `mesh apply`, a file that isn't world-readable keeps each id that differs
        /// from the command's own.
        package var user: UInt32 = 0
        package var group: UInt32 = 0
        /// The file's contents, or the target of a symbolic link.
        package var content: [UInt8] = []

        package init(path: String, kind: Kind, mode: UInt32, content: [UInt8] = []) {
            self.path = path
            self.kind = kind
            self.mode = mode
            self.content = content
        }
    }

    /// Metadata about the `mesh apply` command whose files the archive contains.
    package struct ApplyCommandMetadata: Equatable {
        /// The names of the applied workloads. A host receives the archive only if it has operator rights for all these workloads.
        package var workloads: [String] = []
        /// The project's directory relative to the archive's root, or empty for the root itself.
        package var directory = ""
        /// The arguments with which `mesh apply` applies the exported files again.
        package var arguments: [String] = []
        /// The absolute paths that the project's files refer to. Each is either the project's own directory or a file outside
        /// that directory.
        package var fixedPaths: [String] = []
        /// A salt for the archive's digest. Without a salt, a host that may run only one of the project's services could guess
        /// another service's password, and check the guess against the digest.
        package var salt: [UInt8] = []

        package init() {}
    }

    package var entries: [Entry]
    /// The metadata of the apply, or nil in the archive of a mounted directory.
    package var source: ApplyCommandMetadata?

    package init(_ entries: [Entry], source: ApplyCommandMetadata? = nil) {
        self.entries = entries.sorted { $0.path.utf8.lexicographicallyPrecedes($1.path.utf8) }
        self.source = source
    }

    package func encoded() -> [UInt8] {
        let files: [CBOR] = entries.map {
            .array([
                .text($0.path), .unsigned($0.kind.rawValue), .unsigned(UInt64($0.mode)),
                .unsigned(UInt64($0.user)),
                .unsigned(UInt64($0.group)), .bytes($0.content),
            ])
        }
        let facts: CBOR? = source.map {
            .array([
                .texts($0.workloads), .text($0.directory), .texts($0.arguments), .texts($0.fixedPaths),
                .bytes($0.salt),
            ])
        }
        return CBOR.array([.array(files), facts ?? .null]).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "project files", atLeast: 2)
        entries = try fields.array(0, atMost: Limits.projectFilesMaximum).map { (item) throws(CBORError) in
            let row = try CBORFields(array: item, of: "project file", atLeast: 6)
            var entry = try Entry(
                path: row.text(0), kind: row.enumCase(1), mode: row.integer(2), content: row.bytes(5))
            (entry.user, entry.group) = try (row.integer(3), row.integer(4))
            try row.require(entry.path.isPlainRelativePath && entry.mode <= 0o777, "path")
            return entry
        }
        guard fields[1] != .null else { return }
        let row = try CBORFields(array: fields[1], of: "applied files", atLeast: 5)
        var facts = ApplyCommandMetadata()
        (facts.workloads, facts.directory, facts.arguments) = try (row.texts(0), row.text(1), row.texts(2))
        (facts.fixedPaths, facts.salt) = try (row.texts(3), row.bytes(4))
        try row.require(facts.directory.isEmpty || facts.directory.isPlainRelativePath, "directory")
        source = facts
    }

    package static func digest(of bytes: [UInt8]) -> String { SHA256.hash(bytes).hex }
}

extension Limits {
    /// The maximum total size of a directory that is distributed to other hosts, and of the files of one `mesh apply`.
    package static let projectBytesMaximum = 64 << 20
    package static let projectFilesMaximum = 10_000
    /// The maximum size of an encoded archive: the contents, plus room for two maximum-length paths for each file.
    static let projectArchiveBytesMaximum = projectBytesMaximum + projectFilesMaximum * 2 * 4_200
}
