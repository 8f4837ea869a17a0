// The configuration keys for pub/sub channels between the state stores of different workloads.

import Identity
import Primitives

extension ConfigurationKey {
    static let channels: [ConfigurationKey] = [
        .listKey(
            "publishes", \.publishes, form: .channels, .live,
            CommandLineFlag(
                "--publish-channel", "CHANNELS[@WHO]", "state.mesh channels that others may subscribe to"),
            example: "orders.*",
            """
            The channels on which other workloads may receive this workload's `PUBLISH` messages at \
            `state.mesh:6379`, if their `subscribes` also lists them. Entries are names or Redis patterns. \
            They apply to all workloads in the same namespace, unless restricted: `orders.*@billing`, \
            `orders.*@shop/*` or `{channels: "orders.*", to: billing}`. Unlisted channels are private to the \
            workload's instances. If `consistency` isn't set, the state is `eventual`.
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
        .listKey(
            "subscribes", \.subscribes, form: .channels, .live,
            CommandLineFlag(
                "--subscribe-channel", "CHANNELS[@WHO]", "channels of other workloads to subscribe to"),
            example: "orders.*",
            """
            The channels of other workloads that `SUBSCRIBE` and `PSUBSCRIBE` receive at `state.mesh:6379`, \
            if the sender's `publishes` also lists them. `orders.*` matches all workloads in the same \
            namespace, `orders.*@shop/web` or `{channels: "orders.*", from: shop/web}` one workload, and \
            `orders.*@*/*` all workloads.
            """,
            value: { .text($0.spelling) },
            read: { (text, names) throws(ConfigurationError) in
                try ChannelRule(parsing: text, namespace: names.namespace, trustDomain: names.trustDomain)
            }),
    ]
}

extension WorkloadConfiguration {
    func decodeChannelRules(_ fields: CBORFields, _ key: UInt64, _ name: String) throws(CBORError)
        -> [ChannelRule]
    {
        guard fields.has(key) else { return [] }
        return try fields.texts(key, name) { text in
            let rule = try ChannelRule(parsing: text, namespace: workload.namespace, trustDomain: nil)
            return rule.spelling == text ? rule : nil
        }
    }

    /// Returns the contradictions in the `publishes` and `subscribes` keys.
    func channelSettingErrors() -> [ValidationIssue] {
        var found = duplicateEntryErrors("publishes", publishes.map(\.spelling))
        found += duplicateEntryErrors("subscribes", subscribes.map(\.spelling))
        if hasChannels, consistency == .witness {
            found.append(
                ValidationIssue(
                    key: publishes.isEmpty ? "subscribes" : "publishes", index: 0,
                    error: ConfigurationError(
                        "a witness has no state.mesh, and so no channels",
                        fix: "set channels only on the workload's other instances")))
        }
        return found
    }

    /// Returns warnings for `publishes` entries that look like ports, such as `publishes: [8080]`, whose author probably meant
    /// `publish`.
    func warningsForPortsInPublishes() -> [ValidationIssue] {
        publishes.enumerated().compactMap { index, rule in
            guard rule.peers == nil, (try? PortPublication(parsing: rule.channels)) != nil else { return nil }
            return ValidationIssue(
                key: "publishes", index: index,
                error: ConfigurationError(
                    "publishes treats \(rule.channels) as a channel, not as a host port",
                    fix: "write publish: [\"\(rule.channels)\"] for a port"))
        }
    }
}
