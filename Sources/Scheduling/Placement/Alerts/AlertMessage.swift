// The alert message that the runner passes to a delivery process for one receiver, and the failures that the delivery process can
// report.

import Primitives

package struct AlertMessage: Hashable, Sendable {
    /// The hidden subcommand of `mesh` that delivers an alert.
    package static let subcommand = "deliver-alert"
    /// The environment variable that carries the message, since other users could see an argument.
    package static let variable = "MESH_ALERT"

    package let incident: AlertIncident
    package let isEnd: Bool
    package let receiver: AlertReceiver
    package let sender: String
    /// Whether the delivery only tests that the receiver is reachable, without sending anything.
    package var isProbe = false

    package init(_ incident: AlertIncident, isEnd: Bool, to receiver: AlertReceiver, from sender: String) {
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
            let incident = fields[0].flatMap(AlertIncident.init),
            let receiver = fields[2].flatMap(AlertReceiver.init), let sender = fields[3]?.asText
        else { return nil }
        self.init(incident, isEnd: fields.isTrue(1), to: receiver, from: sender)
        isProbe = fields.isTrue(4)
    }
}

/// The exit code of a delivery that has failed.
package enum AlertDeliveryFailure: Int32, Error, Sendable {
    case other = 1
    case unreachable = 10
    case refused, login, tls, noCurl
    case unanswered

    /// The exit code is this value plus N if the alert's receiver has asked for a delay of up to 2^N seconds before the next attempt.
    private static let waitingCode: Int32 = 100
    private static let doublingsMaximum: Int32 = 12

    /// Returns the exit code for this failure. `retryAfter` is the delay in seconds that the receiver has requested.
    package func exitCode(retryAfter: Int?) -> Int32 {
        guard let retryAfter, retryAfter > 0 else { return rawValue }
        return Self.waitingCode
            + min(Int32(Int.bitWidth - (retryAfter - 1).leadingZeroBitCount), Self.doublingsMaximum)
    }

    /// Decodes a delivery's exit code into the failure and the delay before the next attempt. An unreachable server is retried
    /// within five seconds, because the attempts put no load on that server. After a rejection the delay grows exponentially,
    /// because rejections tend to persist and servers ban hosts that are rejected repeatedly.
    ///
    /// - Parameter failures: the number of consecutive failures, including this one.
    package static func failureAndRetryDelay(exitCode: Int32, consecutiveFailures failures: UInt64) -> (
        failure: AlertDeliveryFailure, pause: MonotonicTime.Duration
    ) {
        let isTold: Bool = (waitingCode...waitingCode + doublingsMaximum).contains(exitCode)
        let failure: AlertDeliveryFailure =
            isTold ? .refused : AlertDeliveryFailure(rawValue: exitCode) ?? .other
        guard failure != .unreachable, failure != .noCurl else {
            return (failure, .seconds(min(failures, 5)))
        }
        let doublings: UInt64 = max(
            min(failures, UInt64(doublingsMaximum)), isTold ? UInt64(exitCode - waitingCode) : 0)
        return (failure, .seconds(1 << doublings))
    }

    package var text: String {
        switch self {
        case .other: "delivery failed"
        case .unreachable: "the server is unreachable"
        case .refused: "the server rejected the message"
        case .login: "the server rejected the login"
        case .tls: "the server doesn't offer TLS with a trusted certificate"
        case .unanswered: "the message was sent, but the server did not respond"
        case .noCurl: "curl isn't installed"
        }
    }
}
