// A step of `mesh cp`. The launcher performs the step in the workload's file system, so the image doesn't need to contain tar.

import Primitives

package struct FileTransfer: Hashable, Sendable {
    package enum Action: UInt64, Sendable {
        /// Exits with 0 if `directory` is a directory.
        case test = 0
        /// Writes a tar stream of `name` to standard output.
        case pack = 1
        /// Extracts a tar stream from standard input.
        case unpack = 2
    }

    /// The environment variable that passes a `FileTransfer` to `mesh exec`, or to the launcher if the instance is stopped.
    /// Earlier releases ignore the variable, and run `tarCommand` instead.
    package static let variableName: String = "MESH_FILE_TRANSFER"

    package let action: Action
    package let directory: String
    /// The entry of `directory` to transfer, or `.` for all its contents.
    package var name: String = "."
    /// Whether a symbolic link at `name` is followed.
    package var followsLink: Bool = false
    /// Whether unpacked files get the stream's owners instead of the workload's user.
    package var keepsOwners: Bool = false

    package init(_ action: Action, in directory: String) {
        self.action = action
        self.directory = directory
    }

    /// The equivalent tar command.
    package var tarCommand: [String] {
        switch action {
        case .test: ["tar", "-cf", "/dev/null", "--no-recursion", directory + "/."]
        case .pack: ["tar", followsLink ? "-chf" : "-cf", "-", "-C", directory, "./" + name]
        case .unpack: ["tar", "-xof", "-", "-C", directory]
        }
    }

    package var variableValue: String { item.encoded().hex }

    var item: CBOR {
        .array([
            .unsigned(action.rawValue), .text(directory), .text(name), .bool(followsLink), .bool(keepsOwners),
        ])
    }
}

extension FileTransfer {
    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "file transfer", atLeast: 5)
        try self.init(fields.enumCase(0), in: fields.text(1))
        (name, followsLink, keepsOwners) = (try fields.text(2), fields.isTrue(3), fields.isTrue(4))
    }

    package init?(variableValue: String) {
        guard let bytes = [UInt8](hex: variableValue) else { return nil }
        try? self.init(CBOR(canonical: bytes))
    }
}
