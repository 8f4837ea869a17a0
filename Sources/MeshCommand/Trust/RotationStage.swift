// A trust domain's root is rotated in three stages, so that the sidecars keep trusting the certificates in use:
//
//     add      the bundle holds the old and the new root           every sidecar gets the bundle
//     sign     the new root signs the issuers' certificates        every sidecar gets a leaf under it
//     remove   the bundle no longer holds the old root
//
// A stage may start once the previous one has reached every sidecar. A dry run checks that for this host's sidecars and their peers.

import HostClient
import Identity

enum RotationStage: String {
    case none
    /// The new root certificate is trusted alongside the old one, but the old root still signs the host's certificate authority.
    case added
    case signed

    init(bundle: TrustBundle, issuer: Certificate?) {
        guard bundle.roster.founding.count > 1, let newest = bundle.roster.founding.last else {
            self = .none
            return
        }
        self = issuer?.issuerKeyID == newest.signingKey.keyID ? .signed : .added
    }

    var explanation: String {
        switch self {
        case .none: "none in progress"
        case .added:
            "the new root is in the bundle; next: sign the issuer's certificate with the new root (sign)"
        case .signed: "the issuer's certificate is signed by the new root; next: remove the old root (remove)"
        }
    }
}

extension RootKeyDirectory {
    /// The file that holds the new root key during a rotation, until the `sign` stage moves that key to `rootKeyFile`.
    var nextKeyFile: String { path + "/root-next.key" }
    /// The key file of the previous root, until that root is removed from the trust bundle.
    var oldKeyFile: String { path + "/root-old.key" }
}
