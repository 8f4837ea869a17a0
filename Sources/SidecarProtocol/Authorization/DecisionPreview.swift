// A dry run of both sidecars' decisions on a flow. `mesh explain` gets their inputs from them, and runs the same code.

import Identity
import Primitives
import Workloads

package enum DecisionPreview {
    /// A placeholder id: where no policy is at hand, its head is only compared with itself.
    private static let nowhere = TrustDomainID([UInt8](repeating: 0, count: 32))!

    /// The inputs of a sidecar's decisions, as it reports them.
    package struct End {
        @Boxed package var configuration: WorkloadConfiguration
        /// The end of its certificate, and its policy head; nil before it has one.
        package var standing: (notAfter: WallTime, head: PolicyHead)?
        /// The workload as its certificate describes it; nil if only its name is known.
        package var subject: PolicySubject?
        /// The signed policy of `standing.head`, where there is one.
        @Boxed package var policy: CompiledPolicy?

        package init(
            configuration: WorkloadConfiguration, standing: (notAfter: WallTime, head: PolicyHead)?,
            subject: PolicySubject? = nil, policy: CompiledPolicy? = nil
        ) {
            self.configuration = configuration
            self.standing = standing
            self.subject = subject
            self.policy = policy
        }

        fileprivate var party: PolicySubject { subject ?? PolicySubject(configuration.workload) }

        fileprivate func authorizer(at now: Now) -> Authorizer {
            var authorizer = Authorizer(configuration: configuration, gate: DecisionGate())
            if let standing {
                // Without the policy itself the configurations decide, as the heads alone say nothing.
                let head = policy?.head ?? .initial(of: DecisionPreview.nowhere)
                authorizer.adopt(
                    Authorizer.Standing(
                        notAfter: standing.notAfter, head: head, subject: party,
                        domain: DecisionPreview.nowhere))
            }
            if let policy {
                var inForce = PolicyInForce(policy, at: now)
                // Whether beacons come is asked of the sidecars, not of the rules.
                inForce.freshUntil = now.monotonic + .seconds(1)
                authorizer.adopt(inForce)
            }
            return authorizer
        }

        /// This end as the other sees it, with a statement of its policy head that has just come.
        fileprivate func peer(of other: End, at now: Now) -> Authorizer.Peer {
            Authorizer.Peer(
                subject: party,
                notAfter: (standing?.notAfter ?? now.wall) + Limits.peerClockSkew, head: standing?.head,
                statedAt: now.monotonic, hasAgreed: standing?.head == other.standing?.head,
                leaseEnd: now.monotonic + .seconds(1))
        }
    }

    /// The caller's decision; by its `calls` alone where nothing is known of the callee.
    package static func caller(
        _ own: End, calls target: WorkloadName, knownAs callee: End?, port: ServicePort, at now: Now
    ) -> Decision {
        guard let callee else { return own.authorizer(at: now).mayName(target, port: port.port) }
        return own.authorizer(at: now).mayCall(
            callee.peer(of: own, at: now), port: port, isInspected: callee.configuration.isHTTP(port), at: now
        )
    }

    /// The callee's decision; by its `serves` and `accepts` alone where nothing is known of the caller.
    package static func callee(
        _ own: End, isCalledBy source: WorkloadName, knownAs caller: End?, port: ServicePort, at now: Now
    ) -> Decision {
        guard let caller else { return own.authorizer(at: now).mayServe(source, port: port) }
        return own.authorizer(at: now).mayAccept(caller.peer(of: own, at: now), port: port, at: now)
    }

    /// The requests that a caller may send to an HTTP port.
    package static func requests(
        _ own: End, from caller: PolicySubject, isMarkedOutside: Bool = false, port: ServicePort, at now: Now
    )
        -> RequestGrant
    {
        own.authorizer(at: now).grant(for: caller, isMarkedOutside: isMarkedOutside, port: port, at: now)
    }

    /// Whether clients from outside may come in by a line of `publish`.
    package static func entry(_ own: End, by index: Int, at now: Now) -> Decision {
        own.authorizer(at: now).mayEnter(own.configuration.publish[index], index, at: now)
    }

    /// An end's decision on a channel; by its `publishes` or `subscribes` alone where nothing is known of the other.
    package static func channel(
        _ name: String, _ own: End, isPublisher: Bool, with other: WorkloadName, knownAs end: End?,
        at now: Now
    ) -> Decision {
        let authorizer = own.authorizer(at: now)
        let channel = Array(name.utf8)
        guard let end else { return authorizer.mayName(channel, isPublisher: isPublisher, with: other) }
        let peer = end.peer(of: own, at: now)
        return isPublisher
            ? authorizer.mayPublish(channel, to: peer, at: now)
            : authorizer.mayHear(channel, from: peer, at: now)
    }

    /// Whether a workload may leave the mesh for a host, a name or an address.
    ///
    /// - Parameter scope: where its host finds the address.
    package static func egress(
        _ configuration: WorkloadConfiguration, host: String, port: UInt16, at scope: AddressScope
    ) -> Decision {
        if NetworkLiteral.isIPv6(host) {
            return .deny(Remedy.noEgress + " can allow it: only IPv4 leaves the mesh")
        }
        let line = EgressPolicy(configuration).line(allowing: host, port: port, at: scope)
        return line.map { .allow("egress \($0.spelling)") } ?? .deny(Remedy.noEgress)
    }
}
