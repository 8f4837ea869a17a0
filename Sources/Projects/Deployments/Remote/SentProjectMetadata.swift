// The metadata of a project that is sent to the host named by `MESH_HOST`. The files follow in frames (see `ArchiveFrameKind`).
//
// Theory of operation
//
//   On the remote host the project's directory is nested three levels deep, so that paths with `..` work as they do here:
//
//     ~/mesh-projects/shop/files/of/shop/compose.yaml
//
//   The remote host parses the files again, with the sender's variables and the outputs of the sender's secret commands.

import Applications
import HostSupport
import Primitives
import Workloads

package struct SentProjectMetadata: Sendable {
    /// The files specified on the command line or found by default, grouped by the option that names them.
    package struct CommandLineFilePaths: Sendable, Equatable {
        package var files: [String]
        package var composeFiles: [String]
        package var envFiles: [String]

        package init(files: [String], composeFiles: [String], envFiles: [String]) {
            (self.files, self.composeFiles, self.envFiles) = (files, composeFiles, envFiles)
        }
    }

    /// The type tag in the first byte of each frame that follows the metadata. Except for `end`, the rest of the frame is a
    /// `FileArchive`.
    enum ArchiveFrameKind: UInt8 {
        /// Files that mesh itself reads, and files that are mounted read-only.
        case kept = 1
        /// The initial content of writable bind mounts.
        case seed
        /// Build context files, which are deleted when the command exits.
        case context
        case end
    }

    package var name: String
    var namespace: String
    /// The arguments of the user's command, which `receive-project` gets on the remote host.
    package var words: [String]
    /// The files specified on the command line or found by default, relative to the project's directory.
    package var named = CommandLineFilePaths(files: [], composeFiles: [], envFiles: [])
    /// The project's directory on the sending machine.
    var origin: String
    var variables: [String: String] = [:]
    var secrets: [SecretCommand: [UInt8]] = [:]
    /// The writable bind mounts, relative to the project's root on the remote host.
    var binds: [String] = []
    /// The paths of read-only bind mounts and secrets that weren't sent, because the sender lacks or omits them. The paths are
    /// relative to the project's root on the remote host. The receiver keeps its existing files at these paths.
    var unsent: [String] = []
    /// The uid of the sending user, or nil if a service runs as that uid. Files with this uid become the receiving user's, unless
    /// the receiving user is root.
    var ownUser: UInt32?
    /// The project's identity. Nil if the sender runs an earlier release, or if the files aren't a compose project.
    var identity: ComposeProjectIdentity?

    /// The project's directory, relative to its root on the remote host.
    var directory: String { "files/of/\(name)" }

    /// Maps a path of the sending machine to a path relative to the project's remote root. Returns nil if that needs more than
    /// two `..` from the project's directory.
    func remotePath(of path: String) -> String? {
        let whole: String = MountRoleAssigner.absolutePath(
            MountRoleAssigner.relativePath(path, to: origin), in: "/top/\(directory)")
        let climbs: Int = MountRoleAssigner.relativePath(path, to: origin).split(separator: "/").count {
            $0 == ".."
        }
        return climbs <= 2 ? String(whole.dropFirst("/top/".count)) : nil
    }

    func encoded() -> [UInt8] {
        let commands: [CBOR] = secrets.map {
            .array([.texts($0.key.words), .text($0.key.directory), .text($0.key.subject), .bytes($0.value)])
        }
        return CBOR.array(
            [
                .text(name), .text(namespace), .texts(words), .text(origin), .texts(named.files),
                .texts(named.composeFiles), .texts(named.envFiles),
                .texts(variables.flatMap { [$0.key, $0.value] }),
                .array(commands), .texts(binds), .texts(unsent),
                ownUser.map { .unsigned(UInt64($0)) } ?? .null,
            ]
                + [identity?.item].compactMap { $0 }
        ).encoded()
    }
}

extension SentProjectMetadata {
    init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "sent project", atLeast: 10)
        try self.init(
            name: fields.text(0), namespace: fields.text(1), words: fields.texts(2), origin: fields.text(3))
        named = try CommandLineFilePaths(
            files: fields.texts(4), composeFiles: fields.texts(5), envFiles: fields.texts(6))
        let pairs: [String] = try fields.texts(7)
        for index in stride(from: 1, to: pairs.count, by: 2) { variables[pairs[index - 1]] = pairs[index] }
        for item in try fields.array(8) {
            let row = try CBORFields(array: item, of: "secret", atLeast: 4)
            secrets[try SecretCommand(row.texts(0), in: row.text(1), for: row.text(2))] = try row.bytes(3)
        }
        binds = try fields.texts(9)
        if fields.count > 10 { unsent = try fields.texts(10) }
        ownUser = fields[11]?.asUnsigned.flatMap { UInt32(exactly: $0) }
        identity = try fields[12].map(ComposeProjectIdentity.init)
        try fields.require(name.isPlainRelativePath && !name.contains("/"), "name")
        try fields.require((binds + unsent).allSatisfy(\.isPlainRelativePath), "binds")
    }
}
