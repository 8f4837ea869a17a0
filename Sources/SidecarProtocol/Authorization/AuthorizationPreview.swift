// A dry run of both sidecars' authorization of a flow. `mesh explain` fetches the inputs from the sidecars, and runs the same
// code as they do.

import Identity
import Primitives
import Workloads

package enum AuthorizationPreview {
    /// A dummy trust domain ID for previews without a policy. Any ID works, because the policy version derived from this ID is
    /// only compared with itself.
    private static let nowhere = TrustDomainID([UInt8](repeating: 0, count: 32))!

    /// The values that a sidecar uses to authorize connections, as reported by that sidecar or taken from a config alone.
    package struct SidecarInputs {
        @Boxed package var configuration: WorkloadConfiguration
        /// When the sidecar's certificate expires, and which version of the policy the sidecar has. Nil if the sidecar has no
        /// certificate yet, or if only the config is known.
        package var standing: (notAfter: WallTime, head: PolicyEpochAndHash)?
        /// The workload as its certificate describes it; nil if only its name is known.
        package var subject: PolicySubject?
        /// The compiled rules of the policy version `standing.head`, if they are available.
        @Boxed package var policy: CompiledPolicy?

        package init(
            configuration: WorkloadConfiguration, standing: (notAfter: WallTime, head: PolicyEpochAndHash)?,
            subject: PolicySubject? = nil, policy: CompiledPolicy? = nil
        ) {
            self.configuration = configuration
            self.standing = standing
            self.subject = subject
            self.policy = policy
        }

        fileprivate var effectiveSubject: PolicySubject { subject ?? PolicySubject(configuration.workload) }

        fileprivate func authorizer(at now: Now) -> Authorizer {
            var authorizer = Authorizer(configuration: configuration, gate: DecisionEpochCounter())
            if let standing {
                // If `policy` is nil, no policy rules are evaluated, because `standing.head` names a policy version but contains
                // no rules.
                let head = policy?.head ?? .initial(of: AuthorizationPreview.nowhere)
                authorizer.setOwnCertificateState(
                    Authorizer.OwnCertificateInfo(
                        notAfter: standing.notAfter, head: head, subject: effectiveSubject,
                        domain: AuthorizationPreview.nowhere))
            }
            if let policy {
                var inForce = ActivePolicySet(policy, at: now)
                // A policy can require regular signed heartbeats (beacons). Running sidecars check that these arrive; this
                // preview assumes that they do.
                inForce.freshUntil = now.monotonic + .seconds(1)
                authorizer.setPolicy(inForce)
                authorizer.setOwnPool(policy.document.poolName)
            }
            return authorizer
        }

        /// Returns this sidecar as the sidecar `other` would see it, assuming that this sidecar has just reported its policy version.
        fileprivate func asAuthorizerPeer(seenBy other: SidecarInputs, at now: Now) -> Authorizer.Peer {
            Authorizer.Peer(
                subject: effectiveSubject,
                notAfter: (standing?.notAfter ?? now.wall) + Limits.peerClockSkew, head: standing?.head,
                statedAt: now.monotonic, hasAgreed: standing?.head == other.standing?.head,
                leaseEnd: now.monotonic + .seconds(1))
        }
    }

    /// Returns the decision of the caller's sidecar. If the callee is unknown, only the caller's `calls` is checked.
    package static func callerSidecarDecision(
        callerInputs own: SidecarInputs, callee target: PeerName, calleeInputs callee: SidecarInputs?,
        port: ServicePort,
        at now: Now
    ) -> Decision {
        guard let callee else {
            return own.authorizer(at: now).authorizeOutboundByConfig(to: target, port: port.port)
        }
        return own.authorizer(at: now).authorizeOutboundFlow(
            to: callee.asAuthorizerPeer(seenBy: own, at: now), port: port,
            isInspected: callee.configuration.isHTTP(port),
            at: now
        )
    }

    /// Returns the decision of the callee's sidecar. If the caller is unknown, only the callee's `serves` and `accepts` are checked.
    package static func calleeSidecarDecision(
        calleeInputs own: SidecarInputs, caller source: PeerName, callerInputs caller: SidecarInputs?,
        port: ServicePort, at now: Now
    ) -> Decision {
        guard let caller else {
            return own.authorizer(at: now).authorizeInboundByConfig(from: source, port: port)
        }
        return own.authorizer(at: now).authorizeInboundFlow(
            from: caller.asAuthorizerPeer(seenBy: own, at: now), port: port, at: now)
    }

    /// The requests that a caller may send to an HTTP port.
    package static func allowedHTTPRequests(
        calleeInputs own: SidecarInputs, from caller: PolicySubject, isMarkedOutside: Bool = false,
        port: ServicePort,
        at now: Now
    )
        -> HTTPRequestPermissions
    {
        own.authorizer(at: now).requestPermissions(
            for: caller, isMarkedOutside: isMarkedOutside, port: port, at: now)
    }

    /// Decides whether outside clients may connect through the `publish` entry at `index`.
    package static func outsideClientDecision(
        inputs own: SidecarInputs, publishEntryIndex index: Int, at now: Now
    )
        -> Decision
    {
        own.authorizer(at: now).outsideClientDecision(
            for: own.configuration.publish[index], entryIndex: index, at: now)
    }

    /// Returns one end's decision on a pub/sub channel. If the other end is unknown, only `publishes` or `subscribes` is checked.
    package static func pubSubChannelDecision(
        channel name: String, ownInputs own: SidecarInputs, isPublisher: Bool, peer other: WorkloadName,
        peerInputs end: SidecarInputs?,
        at now: Now
    ) -> Decision {
        let authorizer = own.authorizer(at: now)
        let channel = Array(name.utf8)
        guard let end else {
            return authorizer.channelDecisionFromConfig(channel, isPublisher: isPublisher, with: other)
        }
        let peer = end.asAuthorizerPeer(seenBy: own, at: now)
        return isPublisher
            ? authorizer.authorizePublishing(onChannel: channel, to: peer, at: now)
            : authorizer.authorizeReceiving(onChannel: channel, from: peer, at: now)
    }

    /// Decides whether a workload may connect to `host`, a name or an address outside the mesh.
    ///
    /// - Parameter scope: the address's scope relative to the workload's host.
    package static func egressDecision(
        for configuration: WorkloadConfiguration, host: String, port: UInt16, addressScope scope: AddressScope
    ) -> Decision {
        if NetworkAddressSyntax.isIPv6(host) {
            return .deny(RefusalAdvice.noEgress + " can allow it: only IPv4 leaves the mesh")
        }
        let line = EgressPolicy(configuration).egressEntry(allowing: host, port: port, addressScope: scope)
        return line.map { .allow("egress \($0.spelling)") } ?? .deny(RefusalAdvice.noEgress)
    }
}
