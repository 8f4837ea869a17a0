// The keys of a workload's configuration that let its state's channels reach other workloads.

import Identity
import Primitives

extension ConfigurationKey {
    static let channels: [ConfigurationKey] = [
        .list(
            "publishes", \.publishes, form: .channels, .live,
            Flag("--publish-channel", "CHANNELS[@WHO]", "channels of state.mesh that others may hear"),
            example: "orders.*",
            """
            The channels that other workloads may hear when this one says `PUBLISH` at `state.mesh:6379`, where their \
            `subscribes` has them, too: names, or patterns as Redis has them. All workloads of the own namespace may, or those \
            that are named: `orders.*@billing`, `orders.*@shop/*` or `{channels: "orders.*", to: billing}`. Unlisted \
            channels stay among the workload's own instances. Without `consistency`, the state is an `eventual` one.
            """,
            value: { .text($0.spelling) },
            read: { (text, names) throws(ConfigurationError) in
                let rule = try ChannelRule(
                    parsing: text, namespace: names.namespace, trustDomain: names.trustDomain)
                if rule.peers?.namespace == .any {
                    throw ConfigurationError(
                        "\"\(text)\" publishes to all namespaces",
                        fix: "write an entry for each namespace, such as \"\(rule.channels)@shop/*\"")
                }
                return rule
            }),
        .list(
            "subscribes", \.subscribes, form: .channels, .live,
            Flag("--subscribe-channel", "CHANNELS[@WHO]", "channels of others' state that it hears"),
            example: "orders.*",
            """
            The channels of other workloads that this one's `SUBSCRIBE` and `PSUBSCRIBE` hear at `state.mesh:6379`, where \
            the others' `publishes` has them, too. `orders.*` is for all workloads of the own namespace, `orders.*@shop/web` \
            or `{channels: "orders.*", from: shop/web}` for the one that is named, `orders.*@*/*` for everybody.
            """,
            value: { .text($0.spelling) },
            read: { (text, names) throws(ConfigurationError) in
                try ChannelRule(parsing: text, namespace: names.namespace, trustDomain: names.trustDomain)
            }),
    ]
}

extension WorkloadConfiguration {
    func channels(_ fields: CBORFields, _ key: UInt64, _ name: String) throws(CBORError) -> [ChannelRule] {
        guard fields.has(key) else { return [] }
        return try fields.texts(key, name) { text in
            let rule = try ChannelRule(parsing: text, namespace: workload.namespace, trustDomain: nil)
            return rule.spelling == text ? rule : nil
        }
    }

    /// The contradictions that involve channels.
    func channelsWithout() -> [Contradiction] {
        var found = repeated("publishes", publishes.map(\.spelling))
        found += repeated("subscribes", subscribes.map(\.spelling))
        if hasChannels, consistency == .witness {
            found.append(
                Contradiction(
                    key: publishes.isEmpty ? "subscribes" : "publishes", index: 0,
                    error: ConfigurationError(
                        "a witness has no state.mesh, and so no channels",
                        fix: "leave them to the workload's other instances")))
        }
        return found
    }

    /// The author of `publishes: [8080]` most likely meant a port.
    func publishedPorts() -> [Contradiction] {
        publishes.enumerated().compactMap { index, rule in
            guard rule.peers == nil, (try? Publication(parsing: rule.channels)) != nil else { return nil }
            return Contradiction(
                key: "publishes", index: index,
                error: ConfigurationError(
                    "publishes names the channel \(rule.channels), and no port of the host",
                    fix: "write publish: [\"\(rule.channels)\"] for a port"))
        }
    }
}
