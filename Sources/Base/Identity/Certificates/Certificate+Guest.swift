import Primitives

extension Certificate {
    /// The label of a guest's issuer certificate. Its value is the ID of the guest's token, in hexadecimal.
    package static let guestLabel: String = "guest"

    /// The ID of the token with which this issuer joined as a guest; nil for a host's issuer.
    ///
    /// The ID has the form of a key ID, so that policies of all releases can carry its revocation.
    package var guestTokenID: [UInt8]? {
        guard contents.kind == .issuer else { return nil }
        return contents.labels[Certificate.guestLabel].flatMap { [UInt8](hex: $0) }
    }

    package var isGuest: Bool { guestTokenID != nil }
}
