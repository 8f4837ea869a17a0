// Messages between the sidecar and the user-space stack, over the SOCK_SEQPACKET socket that the stack inherits as descriptor 3.
// Each packet holds one message.
//
// Theory of operation
//
//   A message consists of a version byte, a kind byte and fixed-width fields in network byte order; a datagram's
//   payload fills the rest. Both ends run the same executable, but it may be replaced on disk between the start
//   of a sidecar and the start of its stack, so a different version is rejected with an error. The stack parses
//   hostile frames, so the sidecar accepts only reports from it, and no commands.

import Primitives
import Workloads

/// Identifies a connection for which the stack requests the sidecar's decision. A stack process never reuses an ID.
package struct UserSpaceStackConnectionID: Hashable, Sendable {
    package let number: UInt64
    package init(number: UInt64) { self.number = number }
}

/// A message from the user-space stack to the sidecar.
package enum UserSpaceStackReport: Hashable, Sendable {
    /// The stack has entered its sandbox and has started to read frames.
    case ready
    /// The workload is opening a connection to a virtual address. The stack holds the SYN until the sidecar answers.
    case question(UserSpaceStackConnectionID, FourTuple)
    /// The connection is open. Its socket descriptor is attached to the message.
    case flow(UserSpaceStackConnectionID, FourTuple)
    /// The workload sent a datagram to a virtual address, or a DNS query that the sidecar answers.
    case datagram(FourTuple, [UInt8])
    case egress(EgressFlowReport)
    case counters(UserSpaceStackFrameCounters)
    /// The reply to the sidecar's `settle` command. The stack has processed and reported everything that the workload sent before
    /// the command.
    case settled
    /// The number of connections to destinations outside the mesh, and of bytes, that the stack hasn't delivered yet. This is the
    /// reply to the `settle` command if the sidecar has sent `exchangeEnds`; otherwise the reply is `settled`.
    case backlog(connections: UInt32, bytes: UInt32)
    /// The workload sent a FIN if `isClean`; otherwise the connection was reset. A FIN comes after the bytes that are still in
    /// the connection's socket. The stack sends this report only if the sidecar has enabled it with `exchangeEnds`.
    case ended(UserSpaceStackConnectionID, isClean: Bool)
}

/// A message from the sidecar to the user-space stack.
package enum UserSpaceStackCommand: Hashable, Sendable {
    case answer(UserSpaceStackConnectionID, UserSpaceStackConnectionVerdict)
    /// Accept the workload's connections to this virtual address without asking the sidecar each time, until a `withdraw` command
    /// cancels this. An endpoint outside the mesh is a DNS server whose queries the sidecar may answer.
    case serve(IPv4Endpoint)
    case withdraw(IPv4Endpoint)
    /// Deliver a datagram to the workload. The source is a virtual address or an intercepted DNS server.
    case datagram(FourTuple, [UInt8])
    /// Send the workload an ICMP "port unreachable" error, because its datagram had no receiver. The tuple's source is the workload.
    case unreachable(FourTuple)
    /// Reset both ends of this connection immediately. In this command, `resetAfterData` and `finish`, the tuple's source is the
    /// peer's virtual address.
    case reset(FourTuple)
    /// Reset the connection after the bytes in its socket have been delivered.
    case resetAfterData(FourTuple)
    /// The peer has closed its direction normally, so pass the socket's end of file to the workload as a FIN.
    case finish(FourTuple)
    /// Tells the stack that this sidecar supports the newer messages about closing connections. The sidecar sends `finish`, and
    /// understands `backlog`, `ended` and every reason for closing an external connection. A sidecar of release 0.3.0 supports
    /// none of these.
    case exchangeEnds
    /// The workload has exited. Reset its connections to destinations outside the mesh.
    case abandon
    /// Allow new flows to this endpoint until the time `until`. A nil `until` allows them until they are revoked. A nil `until`
    /// also means that the configuration lists this exact IP address, so it is allowed even if it is one of the host's own.
    case allow(IPv4Endpoint, FlowProtocol, until: MonotonicTime?)
    /// Remove this endpoint from the allow-list, and close its open flows immediately unless another entry allows them.
    case revoke(IPv4Endpoint, FlowProtocol)
    /// Like `allow` and `revoke`, for a range of addresses or ports, over both TCP and UDP.
    case allowRange(EgressRange, until: MonotonicTime?)
    case revokeRange(EgressRange)
    /// The workload has exited. The stack must process the workload's remaining frames, and then reply with `settled` or `backlog`.
    case settle
    /// Reset this connection, which was open before the user-space stack's process restarted. The tuple's source is the workload.
    case disown(FourTuple)
}

package enum UserSpaceStackConnectionVerdict: UInt8, Hashable, Sendable, CaseIterable {
    case open = 1
    case refuse = 2
    /// The sidecar is still connecting to the callee, so keep the workload's connection attempt waiting. The sidecar will send
    /// another answer.
    case wait = 3
}

/// A report about a flow, or a refused attempt, to a destination outside the mesh.
package struct EgressFlowReport: Hashable, Sendable {
    package enum Event: Hashable, Sendable {
        case opened
        /// The flow was refused. `attempts` counts the identical attempts since the last such report.
        case refused(Refusal, attempts: UInt32)
        case closed(CloseCause, sent: UInt64, received: UInt64, milliseconds: UInt64)
    }

    package enum Refusal: UInt8, Hashable, Sendable, CaseIterable {
        /// The destination isn't on the allow-list.
        case notAllowed = 1
        /// The destination is an address that no allow-list entry can permit.
        case forbidden = 2
        /// The limit on open flows has been reached.
        case limit = 3
    }

    package enum CloseCause: UInt8, Hashable, Sendable, CaseIterable {
        case finished = 1
        /// The flow's permission was revoked.
        case revoked = 2
        case idle = 3
        /// The workload or the external host reset the connection.
        case reset = 4
        /// The workload exited, and the sidecar gave up waiting for the delivery of the workload's remaining bytes.
        case abandoned = 5
    }

    package var flowProtocol: FlowProtocol
    package var tuple: FourTuple
    package var event: Event

    package init(_ flowProtocol: FlowProtocol, _ tuple: FourTuple, _ event: Event) {
        self.flowProtocol = flowProtocol
        self.tuple = tuple
        self.event = event
    }
}

/// Counts of the frames received from the workload since the stack started, by outcome.
package struct UserSpaceStackFrameCounters: Hashable, Sendable {
    package var frames: UInt64 = 0
    /// The number of frames that were too short, had wrong lengths or checksums, or had IPv4 options.
    package var malformed: UInt64 = 0
    /// The number of frames whose source address wasn't the workload's.
    package var spoofed: UInt64 = 0
    /// The number of IPv4 fragments that were dropped before reassembly, for example because they weren't part of the workload's
    /// own UDP datagrams.
    package var fragments: UInt64 = 0
    /// The number of unsupported frames, such as IPv6, other EtherTypes, multicast and broadcast.
    package var unserved: UInt64 = 0
    package var refused: UInt64 = 0
    /// The number of refused egress attempts that no `EgressFlowReport` includes.
    package var unreported: UInt64 = 0

    package init() {}
}

package enum UserSpaceStackMessageError: Error, Hashable, Sendable, CustomStringConvertible {
    case version(UInt8)
    case malformed(kind: UInt8)
    case empty

    package var description: String {
        switch self {
        case .version(let version):
            "received message version \(version), expected \(UserSpaceStackMessageVersion.current): "
                + "mesh-sidecar was replaced on disk; restart the workload"
        case .malformed(let kind): "received a malformed message of kind \(kind)"
        case .empty: "received a message without a header"
        }
    }
}

package enum UserSpaceStackMessageVersion {
    package static let current: UInt8 = 1
}
