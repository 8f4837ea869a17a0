// The header of a host's backup. It identifies the host, and holds everything needed to check whether that host is still running.
// The chunks after it form a tar archive of the state directory.

import Identity
import Primitives

package struct HostBackupHeader: Hashable, Sendable {
    package var made: WallTime
    package var identity: IssuerCertificateGrant
    /// The endpoints on which the host's node was listening.
    package var endpoints: [Endpoint]
    /// The contents of the host's node.yaml, or empty if it had none.
    package var nodeFile: [UInt8]
    /// Whether a single node served all users of the machine.
    package var isShared: Bool

    package init(
        made: WallTime, identity: IssuerCertificateGrant, endpoints: [Endpoint], nodeFile: [UInt8],
        isShared: Bool
    ) {
        self.made = made
        self.identity = identity
        self.endpoints = endpoints
        self.nodeFile = nodeFile
        self.isShared = isShared
    }

    package var host: String { identity.issuer.hostName ?? "?" }

    package func encoded() -> [UInt8] {
        CBOR.array([
            .unsigned(1), made.item, .bytes(identity.encoded()),
            .byteStrings(endpoints.map(\.packed)), .bytes(nodeFile), .bool(isShared),
        ]).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeNodeMessage(bytes, of: "label of a backup")
        let time = try fields.unsigned(0, "time")
        let grant = try fields.bytes(1, "identity", maximum: Limits.trustGrantBytesMaximum)
        guard kind == 1, time <= WallTime.millisecondsMaximum,
            let identity = try? IssuerCertificateGrant(canonical: grant)
        else {
            throw .unexpected(field: "label of a backup")
        }
        self.init(
            made: WallTime(milliseconds: Int64(time)), identity: identity,
            endpoints: try fields.endpoints(2),
            nodeFile: try fields.bytes(3, "node.yaml", maximum: Limits.configurationBytesMaximum),
            isShared: try fields.item(4, "kind of node") == .bool(true))
    }
}
