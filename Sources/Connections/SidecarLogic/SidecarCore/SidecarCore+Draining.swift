// Authorization and announcements after a program has exited, at this end of a flow or at the other.

import Identity
import Primitives
import SidecarProtocol
import Workloads

/// The facts that decide a flow, for bytes that are still being delivered after its stream has ended.
package struct FlowSubject {
    fileprivate let direction: FlowDirection
    fileprivate let port: ServicePort
    fileprivate var peer: Authorizer.Peer
}

extension CloseReason {
    /// Whether the bytes that have arrived may still be delivered. Every other reason stops them immediately.
    package var allowsDelivery: Bool {
        self == .finished || self == .workloadReset || self == .shutdown || self == .sessionLost
    }
}

extension SidecarCore {
    // MARK: The local program has exited

    /// Starts draining. Open flows continue under the policy; new callers are refused and find the
    /// replacement.
    mutating func startDraining() {
        guard !isDraining, !isStopping else { return }
        withdraw()
        isDraining = true
        isWithheld = true
        stopAwaitingBalancer()
        sendAllVerdicts()
    }

    // MARK: A stream has ended before its socket

    /// The subject of an open flow, or of one that the last input has cut.
    package mutating func subject(of id: FlowHandle) -> FlowSubject? {
        guard let flow = flows[id] else { return cutSubjects[id] }
        guard let link = flow.link, let peer = links[link]?.peer else { return nil }
        return FlowSubject(direction: flow.direction, port: flow.port, peer: peer)
    }

    /// Whether the config and the policy still allow the flow. The lease isn't required, because the peer may
    /// be gone.
    package mutating func allows(_ subject: FlowSubject, at now: Now) -> Bool {
        var peer: Authorizer.Peer = subject.peer
        peer.leaseEnd = now.monotonic + Limits.lease
        switch subject.direction {
        case .inbound: return authorizer.mayAccept(peer, port: subject.port, at: now).isAllowed
        case .outbound: return authorizer.mayCall(peer, port: subject.port, at: now).isAllowed
        }
    }
}

extension Limits {
    /// How long a TCP flow may wait for its callee's program to accept it. The kernel retries a SYN for 127
    /// s.
    package static let backlogTimeout = MonotonicTime.Duration.seconds(130)
}
