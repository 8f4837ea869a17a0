// Authorization of channels. Both ends decide: the publisher's by `publishes`, the subscriber's by `subscribes`. For
// the domain's policy it is a flow from the publisher to port 6379 of the subscriber, its `state.mesh`, and a rule may
// name single channels of it: these are decided by their names, message by message.

import Identity
import Primitives
import Workloads

extension Authorizer {
    /// The publisher's decision.
    ///
    /// - Parameter channel: nil: whether there may be any.
    package func mayPublish(_ channel: [UInt8]? = nil, to peer: Peer, at now: Now) -> Decision {
        guard let standing else { return .deny("no certificate of one's own yet", .expiry) }
        return mayPass(channel, isPublisher: true, peer, from: standing.subject, to: peer.subject, at: now)
    }

    /// The subscriber's decision.
    package func mayHear(_ channel: [UInt8]? = nil, from peer: Peer, at now: Now) -> Decision {
        guard let standing else { return .deny("no certificate of one's own yet", .expiry) }
        return mayPass(channel, isPublisher: false, peer, from: peer.subject, to: standing.subject, at: now)
    }

    private func mayPass(
        _ channel: [UInt8]?, isPublisher: Bool, _ peer: Peer, from: PolicySubject, to: PolicySubject,
        at now: Now
    ) -> Decision {
        let named = mayName(channel, isPublisher: isPublisher, with: peer.workload)
        guard named.isAllowed else { return named }
        if let refusal = refusal(of: peer, at: now) { return refusal }
        let question = PolicyQuestion(
            from: from, to: to, port: MeshRange.statePort, channel: channel.map { .named($0) } ?? .any)
        return decide(question, onTopOf: named, at: now)
    }

    /// Decides by our own configuration alone.
    func mayName(_ channel: [UInt8]?, isPublisher: Bool, with workload: WorkloadName) -> Decision {
        let rules = isPublisher ? configuration.publishes : configuration.subscribes
        let key = isPublisher ? "publishes" : "subscribes"
        for (index, rule) in rules.enumerated() where rule.covers(workload, own: configuration.workload) {
            if let channel, !GlobPattern(Array(rule.channels.utf8)).matches(channel) { continue }
            return .allow("\(key)[\(index)] \(rule.spelling)")
        }
        return .deny("no rule in \(key)")
    }
}

/// A cache of the policy's verdicts on single channels to one other workload.
package struct ChannelVerdicts {
    private var epoch: DecisionEpoch?
    private var known: [[UInt8]: Bool] = [:]

    package init() {}

    /// - Parameter epoch: in which `decide` speaks; what it said in another one is forgotten.
    package mutating func isAllowed(
        _ channel: [UInt8], in epoch: DecisionEpoch, _ decide: () -> Bool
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
    /// Names of channels whose verdict is remembered, for each stream.
    static let channelVerdictsMaximum = 1_024
}
