// Noise handshake patterns (specification, revision 34, §7), including those that the mesh uses.

package struct HandshakePattern: Hashable, Sendable {
    package enum Token: Hashable, Sendable { case e, s, ee, es, se, ss, psk }

    /// The pattern's name as it appears in protocol names, including modifiers: `XK`, `XXpsk3`.
    package let name: String
    /// The initiator's keys that the responder knows beforehand. `HandshakeState` supports only `s` here.
    package let initiatorPreMessage: [Token]
    package let responderPreMessage: [Token]
    /// The tokens of each handshake message. The initiator writes the first message, and the two sides then alternate.
    package let messages: [[Token]]

    package init(
        name: String, initiatorPreMessage: [Token] = [], responderPreMessage: [Token] = [],
        messages: [[Token]]
    ) {
        self.name = name
        self.initiatorPreMessage = initiatorPreMessage
        self.responderPreMessage = responderPreMessage
        self.messages = messages
    }

    var usesPresharedKeys: Bool { messages.contains { $0.contains(.psk) } }

    // swift-format-ignore: AlwaysUseLowerCamelCase
    /// The handshake between two sidecars. The initiator already knows the responder's static key, because the responder has
    /// announced it.
    package static let XK = HandshakePattern(
        name: "XK", responderPreMessage: [.s], messages: [[.e, .es], [.e, .ee], [.s, .se]])

    // swift-format-ignore: AlwaysUseLowerCamelCase
    /// The handshake between two hosts' nodes. A node may know only the address of a seed (its first contact), and not its key.
    package static let XX = HandshakePattern(
        name: "XX", messages: [[.e], [.e, .ee, .s, .es], [.s, .se]])

    // swift-format-ignore: AlwaysUseLowerCamelCase
    // The one-way pattern for a single message to the owner of a static key.
    package static let N = HandshakePattern(name: "N", responderPreMessage: [.s], messages: [[.e, .es]])

    // swift-format-ignore: AlwaysUseLowerCamelCase
    // The pattern for two parties that share a secret and know nothing else about each other.
    package static let NNpsk0 = HandshakePattern(
        name: "NNpsk0", messages: [[.psk, .e], [.e, .ee]])
}
