// The values of the config keys `addresses` and `lan`, and the port ranges in `serves`.

import Primitives

package struct NetworkSettings: Hashable, Sendable {
    package enum VirtualAddressRangeSetting: Hashable, Sendable {
        case automatic
        /// Take the virtual IPs from a private address range, even if the workload has so far used mesh's original range,
        /// 198.18.0.0/15.
        case `private`
        case range(VirtualAddressRange)
    }

    package var addresses = VirtualAddressRangeSetting.automatic
    /// Whether mDNS and SSDP are relayed.
    package var discovers = false
    /// Maps the first port of each port range in `serves` to the range's last port. `serves` itself stores only the first port,
    /// so earlier releases serve only the first port.
    package var lastPorts: [ServicePort: UInt16] = [:]

    package init() {}
}

extension NetworkSettings.VirtualAddressRangeSetting {
    init(parsing text: String) throws(ConfigurationError) {
        switch text.lowercased() {
        case "auto": self = .automatic
        case "private": self = .private
        default: self = .range(try VirtualAddressRange(parsing: text))
        }
    }

    var spelling: String {
        switch self {
        case .automatic: "auto"
        case .private: "private"
        case .range(let range): range.description
        }
    }
}

extension ConfigurationKey {
    static let network: [ConfigurationKey] = [
        .singleValueKey(
            "addresses", \.network.addresses, .atNextStart,
            CommandLineFlag("--addresses", "RANGE", "the virtual address range: auto, private or a /15"),
            example: "172.30.0.0/15",
            """
            The address range in which the program sees itself and its peers. With `auto`, a new workload \
            gets and keeps a private range that overlaps no host network or `egress` entry, usually \
            `10.198.0.0/15`. `private` moves a workload from `198.18.0.0/15` to such a range.
            """, value: { .text($0.spelling) },
            read: { (text, _) throws(ConfigurationError) in
                try NetworkSettings.VirtualAddressRangeSetting(parsing: text)
            }),
        .singleValueKey(
            "lan", \.network.discovers, .atNextStart,
            CommandLineFlag(
                "--lan", "WORD", "discover: relay mDNS and SSDP; or none", words: ["discover", "none"]),
            example: "discover",
            """
            `discover` relays mDNS and SSDP between the program and the host's private networks. Connections \
            to discovered devices require `egress: [lan]`, and connections from them require `publish`.
            """, value: { .text($0 ? "discover" : "none") },
            read: { (text, _) throws(ConfigurationError) in
                guard ["discover", "none"].contains(text.lowercased()) else {
                    throw ConfigurationError(
                        "unknown lan value \"\(text)\"",
                        fix: "use discover or none; egress: [lan] allows connections")
                }
                return text.lowercased() == "discover"
            }),
    ]
}

// MARK: - Canonical form

extension NetworkSettings {
    /// The CBOR encoding; nil if all settings have their defaults.
    var item: CBOR? {
        guard self != NetworkSettings() else { return nil }
        return .array([
            .text(addresses.spelling), .bool(discovers), WorkloadConfiguration.encodePortMap(lastPorts),
        ])
    }

    init(_ item: CBOR?) throws(CBORError) {
        guard let item else { return }
        let fields = try CBORFields(array: item, of: "network")
        addresses = try fields.text(0, as: VirtualAddressRangeSetting.init(parsing:))
        try fields.require(fields[0] == .text(addresses.spelling))
        discovers = try fields.bool(1)
        lastPorts = try WorkloadConfiguration.decodePortMap(fields.array(2))
        guard lastPorts.allSatisfy({ $0.key.port < $0.value }) else { throw .unexpected(field: "serves") }
    }
}
