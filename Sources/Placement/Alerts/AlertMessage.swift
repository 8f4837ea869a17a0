// A message for one receiver, as the runner hands it to the process that delivers it, and the delivery's outcomes.

import Primitives

package struct AlertMessage: Hashable, Sendable {
    /// The first word of `mesh` for that process; a hidden subcommand.
    package static let subcommand = "deliver-alert"
    /// The environment variable that carries the message, since other users could see an argument.
    package static let variable = "MESH_ALERT"

    package let incident: Incident
    package let isEnd: Bool
    package let receiver: AlertReceiver
    package let sender: String
    /// Nothing is sent: the process only sees whether the receiver can be reached.
    package var isProbe = false

    package init(_ incident: Incident, isEnd: Bool, to receiver: AlertReceiver, from sender: String) {
        self.incident = incident
        self.isEnd = isEnd
        self.receiver = receiver
        self.sender = sender
    }

    package var title: String { (isEnd ? "Resolved: " : "Alert: ") + incident.trouble.title }

    package func encoded() -> [UInt8] {
        CBOR.array([incident.item, .bool(isEnd), receiver.item, .text(sender), .bool(isProbe)]).encoded()
    }

    package init?(canonical bytes: [UInt8]) {
        guard let fields = try? CBORFields(array: CBOR(canonical: bytes), atLeast: 5),
            let incident = fields[0].flatMap(Incident.init),
            let receiver = fields[2].flatMap(AlertReceiver.init), let sender = fields[3]?.asText
        else { return nil }
        self.init(incident, isEnd: fields.isTrue(1), to: receiver, from: sender)
        isProbe = fields.isTrue(4)
    }
}

/// The exit code of a delivery that has failed.
package enum DeliveryFailure: Int32, Error, Sendable {
    case other = 1
    case unreachable = 10
    case refused, login, tls, noCurl

    package var text: String {
        switch self {
        case .other: "the delivery has failed"
        case .unreachable: "it can't be reached"
        case .refused: "it has refused the message"
        case .login: "it has refused the login"
        case .tls: "it has no TLS with a certificate that this host trusts"
        case .noCurl: "curl isn't installed"
        }
    }
}
