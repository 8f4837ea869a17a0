// A host was made again from its backup, at this time. The restored host says so in the domain's store, and its original, should
// that ever start again, stands down. The host's issuer signs it, so that no other host can say it.

import Identity
import Primitives
import Workloads

package struct HostRestoration: Hashable, Sendable {
    package let time: WallTime
    package let encoded: [UInt8]

    package init(at time: WallTime, signedBy issuer: SigningKeyPair) {
        self.time = time
        let body = CBOR.array([time.item]).encoded()
        encoded = SignedBytes(body: body, context: .hostRestoration, signedBy: issuer).encoded()
    }

    /// Nil unless this issuer has signed it.
    package init?(canonical bytes: [UInt8], of issuer: SigningPublicKey) {
        guard bytes.count <= HostRestoration.bytesMaximum, let signed = try? SignedBytes(canonical: bytes),
            signed.isValid(context: .hostRestoration, signedBy: issuer),
            let time = try? CBORFields(array: CBOR(canonical: signed.body)).wallTime(0)
        else { return nil }
        self.time = time
        encoded = bytes
    }

    package static let bytesMaximum = 256

    /// The key in the domain's store.
    package static func key(of host: String) -> String { "restored:\(host)" }
}

extension MeshPaths {
    /// The restoration by which this machine became its host.
    package var restoredFile: String { state + "/restored" }
    /// A later restoration, on another machine.
    package var replacedFile: String { state + "/replaced" }
}
