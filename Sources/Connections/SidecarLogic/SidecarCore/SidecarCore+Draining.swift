// Handles authorization and announcements after the program at either end of a flow has exited.

import Identity
import Primitives
import SidecarProtocol
import Workloads

/// The data needed to reauthorize a flow whose stream has closed while its remaining bytes are still being delivered.
package struct FlowAuthorizationContext {
    fileprivate let direction: FlowDirection
    fileprivate let port: ServicePort
    fileprivate var peer: Authorizer.Peer
}

extension CloseReason {
    /// Whether a flow that closes for this reason may still deliver the bytes that it has already received. If false, delivery
    /// stops immediately.
    package var allowsDelivery: Bool {
        self == .finished || self == .workloadReset || self == .shutdown || self == .sessionLost
    }
}

extension SidecarCore {
    // MARK: The local program has exited

    /// Starts draining. Open flows continue, subject to the policy. New flows are refused, so that callers use the replacement
    /// instance.
    mutating func startDraining() {
        guard !isDraining, !isStopping else { return }
        withdrawAnnouncements()
        isDraining = true
        isWithheld = true
        releaseFlowsAwaitingHTTPBalancer()
        sendPortVerdictsToAllCallers()
    }

    // MARK: Flows whose stream closes before their socket

    /// Returns the data needed to check a flow's authorization again. The flow must be open, or must have been cut while the core
    /// handled its last input.
    package mutating func reauthorizationContext(ofFlow id: FlowHandle) -> FlowAuthorizationContext? {
        guard let flow = flows[id] else { return cutSubjects[id] }
        guard let link = flow.link, let peer = links[link]?.peer else { return nil }
        return FlowAuthorizationContext(direction: flow.direction, port: flow.port, peer: peer)
    }

    /// Returns whether the config and the policy still allow the connection. The check ignores that the peer may not have renewed
    /// its authorization in time, because the peer may already have exited.
    package mutating func isFlowStillAllowed(_ subject: FlowAuthorizationContext, at now: Now) -> Bool {
        var peer: Authorizer.Peer = subject.peer
        peer.leaseEnd = now.monotonic + Limits.lease
        switch subject.direction {
        case .inbound:
            return authorizer.authorizeInboundFlow(from: peer, port: subject.port, at: now).isAllowed
        case .outbound:
            return authorizer.authorizeOutboundFlow(to: peer, port: subject.port, at: now).isAllowed
        }
    }
}

extension Limits {
    /// How long a TCP flow may wait for the callee's program to accept it. For comparison, the kernel retries a SYN for 127 seconds.
    package static let backlogTimeout = MonotonicTime.Duration.seconds(130)
}
