// The messages between `mesh-launch` and `mesh volume-server`.
//
// A server keeps running through an upgrade, so the two sides may be of different releases. Each side ignores unknown fields.

import Primitives

package enum VolumeServerMessage: Equatable, Sendable {
    /// A launch uses these volumes of the server's project until the launch closes its connection.
    case attach(volumes: [String])
    /// The reply to `attach`. The packet carries descriptors of the server's mount namespace and user namespace.
    case attached
    case failed(what: String, fix: String)

    package static let bytesMaximum: Int = 65_536

    package func encoded() -> [UInt8] {
        let fields: [CBOR] =
            switch self {
            case .attach(let volumes): [.unsigned(0), .texts(volumes)]
            case .attached: [.unsigned(1)]
            case .failed(let what, let fix): [.unsigned(2), .text(what), .text(fix)]
            }
        return CBOR.array(fields).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeMessage(bytes, maximum: VolumeServerMessage.bytesMaximum)
        switch kind {
        case 0:
            let volumes: [String] = try fields.texts(0)
            try fields.require(volumes.allSatisfy { (1...255).contains($0.utf8.count) }, "volume")
            self = .attach(volumes: volumes)
        case 1: self = .attached
        case 2: self = .failed(what: try fields.text(0), fix: try fields.text(1))
        default: throw fields.invalidFieldError("kind")
        }
    }
}

/// The files of one project's volume server.
package struct VolumeServerPaths: Sendable {
    /// The hidden subcommand of `mesh` that runs the server. Its arguments are the directory of all volumes, and the project.
    package static let subcommand: String = "volume-server"

    package let volumesDirectory: String
    package let project: String

    package init(volumesDirectory: String, project: String) {
        self.volumesDirectory = volumesDirectory
        self.project = project
    }

    /// The directory that contains the project's volumes. The server locks it, and mounts over it in a private mount namespace.
    package var servedDirectory: String { "\(volumesDirectory)/\(project)" }
    /// The directory of all servers' sockets and logs. It isn't in the runtime directory, which may be deleted while a server runs.
    package var serversDirectory: String { volumesDirectory + "/.servers" }
    package var socket: String { "\(serversDirectory)/\(project)" }
    package var log: String { socket + ".log" }
}
