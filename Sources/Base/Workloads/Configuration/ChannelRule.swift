// An entry of `publishes` or `subscribes`: a set of channels, and the peer workloads with which their messages may be exchanged.

import Identity
import Primitives

package struct ChannelRule: Hashable, Sendable {
    /// The channel name or Redis glob pattern, such as `orders.*`.
    package let channels: String
    /// The workloads that the rule applies to; nil means every workload in the same namespace.
    package let peers: IdentityPattern?

    package init(_ channels: String, peers: IdentityPattern? = nil) {
        self.channels = channels
        self.peers = peers
    }

    /// Parses `orders.*` or `orders.*@billing`. The part after the last `@` is a workload pattern.
    package init(
        parsing text: String, namespace: String, trustDomain: String?
    ) throws(ConfigurationError) {
        var channels = text
        var peers = IdentityPattern?.none
        if let index = text.lastIndex(of: "@") {
            channels = String(text[..<index])
            do throws(ConfigurationError) {
                peers = try ConfigurationGrammar.parseWorkloadPattern(
                    String(text[text.index(after: index)...]), namespace: namespace, trustDomain: trustDomain)
            } catch {
                throw ConfigurationError(
                    "\"\(text)\": \(error.what)",
                    fix: PeerPattern(written: String(text[text.index(after: index)...]))?.pool != nil
                        ? "name a workload of this pool, because channels don't cross pools"
                        : "put a workload after the last @; if the channel name contains @, write \"\(text)@*\""
                )
            }
        }
        let count = channels.utf8.count
        guard (1...Limits.channelPatternBytesMaximum).contains(count) else {
            throw ConfigurationError(
                count == 0 ? "\"\(text)\" has no channel" : "a channel pattern is too long: \(count) bytes",
                fix: count == 0
                    ? "use a name such as orders.new, or a pattern such as \"orders.*\""
                    : "use at most \(Limits.channelPatternBytesMaximum) bytes")
        }
        if peers == IdentityPattern(namespace: .exactly(namespace), name: .any) { peers = nil }
        self.channels = channels
        self.peers = peers
    }

    package var spelling: String {
        if let peers { return "\(channels)@\(peers)" }
        return channels.contains("@") ? channels + "@*" : channels
    }

    /// Returns whether the rule applies to the peer `workload`. `own` is the workload whose config contains the rule. The rule
    /// never applies to `own`, because a workload's replicas share all channels.
    package func applies(toPeer workload: WorkloadName, ownWorkload own: WorkloadName) -> Bool {
        workload != own && (peers?.matches(workload) ?? (workload.namespace == own.namespace))
    }

    /// Returns the namespace of the rule's peers, or nil if they may be in any namespace.
    package func peerNamespace(ownWorkload own: WorkloadName) -> String? {
        guard let peers else { return own.namespace }
        if case .exactly(let name) = peers.namespace { return name }
        return nil
    }

    /// The literal prefix that all of the rule's channels share: the name through its first `.`, `:` or `/`, or the whole name if
    /// it has none. Nil if a wildcard or escape comes first. Two rules with different prefixes have no channel in common.
    package var literalPrefix: [UInt8]? {
        let bytes = Array(channels.utf8)
        for (index, byte) in bytes.enumerated() {
            switch byte {
            case UInt8(ascii: "*"), UInt8(ascii: "?"), UInt8(ascii: "["), UInt8(ascii: "\\"): return nil
            case UInt8(ascii: "."), UInt8(ascii: ":"), UInt8(ascii: "/"): return Array(bytes[...index])
            default: break
            }
        }
        return bytes
    }
}

extension WorkloadConfiguration {
    package var hasChannels: Bool { !publishes.isEmpty || !subscribes.isEmpty }

    /// Returns the channel patterns of the rules that apply to `peer`.
    package func channelPatterns(of rules: [ChannelRule], for peer: WorkloadName) -> [String] {
        rules.filter { $0.applies(toPeer: peer, ownWorkload: workload) }.map(\.channels)
    }
}

extension Limits {
    /// The maximum length of a channel pattern in `publishes` or `subscribes`.
    package static let channelPatternBytesMaximum = 255
}
