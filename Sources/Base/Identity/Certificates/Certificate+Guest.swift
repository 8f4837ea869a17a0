import Primitives

extension Certificate {
    /// The label that marks the certificate authority of a guest, a container that joined the domain without being a host. The
    /// label's value is the ID of the token that the container joined with, in hexadecimal.
    package static let guestLabel: String = "guest"

    /// For the certificate authority of a container that joined without being a host, the ID of the token that it joined with.
    /// Nil for a host's certificate authority.
    ///
    /// The ID has the form of a key ID, so that policies of all releases can revoke it.
    package var guestTokenID: [UInt8]? {
        guard contents.kind == .issuer else { return nil }
        return contents.labels[Certificate.guestLabel].flatMap { [UInt8](hex: $0) }
    }

    package var isGuest: Bool { guestTokenID != nil }
}
