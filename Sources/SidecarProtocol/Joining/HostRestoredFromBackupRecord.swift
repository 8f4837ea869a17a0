// A signed record that a host was restored from its backup at a given time. The restored host publishes the record in the
// domain's store. If the original machine ever starts again and receives the record, that machine stops acting as the host. The
// host's issuer (its certificate authority) signs the record, so no other host can forge it.

import Identity
import Primitives
import Workloads

package struct HostRestoredFromBackupRecord: Hashable, Sendable {
    package let time: WallTime
    package let encoded: [UInt8]

    package init(at time: WallTime, signedBy issuer: SigningKeyPair) {
        self.time = time
        let body = CBOR.array([time.item]).encoded()
        encoded = SignedBytes(body: body, context: .hostRestoration, signedBy: issuer).encoded()
    }

    /// Decodes a record, or returns nil unless `issuer` has signed it.
    package init?(canonical bytes: [UInt8], of issuer: SigningPublicKey) {
        guard bytes.count <= HostRestoredFromBackupRecord.bytesMaximum,
            let signed = try? SignedBytes(canonical: bytes),
            signed.isValid(context: .hostRestoration, signedBy: issuer),
            let time = try? CBORFields(array: CBOR(canonical: signed.body)).wallTime(0)
        else { return nil }
        self.time = time
        encoded = bytes
    }

    package static let bytesMaximum = 256

    /// Returns the key of a host's restoration record in the domain's store.
    package static func storeKey(of host: String) -> String { "restored:\(host)" }
}

extension MeshPaths {
    /// The file that marks this machine as having taken over a host's identity by restoring that host's backup.
    package var restoredFile: String { state + "/restored" }
    /// The file that marks this machine as replaced: another machine has since restored this host's backup.
    package var replacedFile: String { state + "/replaced" }
}
