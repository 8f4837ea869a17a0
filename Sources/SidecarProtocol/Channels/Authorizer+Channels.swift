// Authorization of pub/sub channels. The publisher's sidecar checks `publishes`, and the subscriber's checks `subscribes`. The
// domain's policy sees a flow from the publisher to port 6379 (`state.mesh`) of the subscriber. If a policy rule names individual
// channels, each message is authorized by its channel name.

import Identity
import Primitives
import Workloads

extension Authorizer {
    /// Decides whether this workload may publish to `peer`.
    ///
    /// - Parameter channel: the channel's name, or nil to ask whether any channel is allowed.
    package func authorizePublishing(onChannel channel: [UInt8]? = nil, to peer: Peer, at now: Now)
        -> Decision
    {
        guard let standing else { return .deny("no certificate of one's own yet", .expiry) }
        return decideChannelAccess(
            channel, isPublisher: true, peer, from: standing.subject, to: peer.subject, at: now)
    }

    /// Decides whether this workload may receive messages from the publisher `peer`, on `channel` or, if it is nil, on any channel.
    package func authorizeReceiving(onChannel channel: [UInt8]? = nil, from peer: Peer, at now: Now)
        -> Decision
    {
        guard let standing else { return .deny("no certificate of one's own yet", .expiry) }
        return decideChannelAccess(
            channel, isPublisher: false, peer, from: peer.subject, to: standing.subject, at: now)
    }

    private func decideChannelAccess(
        _ channel: [UInt8]?, isPublisher: Bool, _ peer: Peer, from: PolicySubject, to: PolicySubject,
        at now: Now
    ) -> Decision {
        guard let workload = peer.workload.local else { return .deny("channels don't cross pools") }
        let named = channelDecisionFromConfig(channel, isPublisher: isPublisher, with: workload)
        guard named.isAllowed else { return named }
        if let refusal = denialIfSessionIsInvalid(with: peer, at: now) { return refusal }
        let question = PolicyQuery(
            from: from, to: to, port: VirtualAddressRange.statePort,
            channel: channel.map { .named($0) } ?? .any)
        return restrictByPolicy(question, configDecision: named, at: now)
    }

    /// Decides whether this workload may publish to `workload` on the channel, or receive from it if `isPublisher` is false.
    /// Considers only the config's `publishes` or `subscribes` rules.
    func channelDecisionFromConfig(_ channel: [UInt8]?, isPublisher: Bool, with workload: WorkloadName)
        -> Decision
    {
        let rules = isPublisher ? configuration.publishes : configuration.subscribes
        let key = isPublisher ? "publishes" : "subscribes"
        for (index, rule) in rules.enumerated()
        where rule.applies(toPeer: workload, ownWorkload: configuration.workload) {
            if let channel, !GlobPattern(Array(rule.channels.utf8)).matches(channel) { continue }
            return .allow("\(key)[\(index)] \(rule.spelling)")
        }
        return .deny("no rule in \(key)")
    }
}

/// Caches, for each pub/sub channel, whether the policy allows its messages between this workload and one other workload.
package struct ChannelVerdictCache {
    private var epoch: DecisionEpoch?
    private var known: [[UInt8]: Bool] = [:]

    package init() {}

    /// Returns whether the pub/sub channel is allowed. Calls `decide` if no answer is cached.
    ///
    /// - Parameter epoch: the current version of the authorization inputs. Answers cached under another version are discarded.
    package mutating func isChannelAllowed(
        _ channel: [UInt8], in epoch: DecisionEpoch, onCacheMiss decide: () -> Bool
    ) -> Bool {
        if epoch != self.epoch || known.count >= Limits.channelVerdictsMaximum {
            self.epoch = epoch
            known = [:]
        }
        if let verdict = known[channel] { return verdict }
        let verdict = decide()
        known[channel] = verdict
        return verdict
    }
}

extension Limits {
    /// The maximum number of channel names for which one pub/sub stream caches its allow-or-deny decision.
    static let channelVerdictsMaximum = 1_024
}
