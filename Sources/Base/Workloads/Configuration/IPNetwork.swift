// IP networks such as `192.0.2.0/24`, and parsing of IPv4 and IPv6 address literals.

import Identity
import Primitives

package struct IPNetwork: Hashable, Sendable, CustomStringConvertible {
    package let address: IPAddress
    /// The prefix length: the number of leading bits that all of the network's addresses share with `address`.
    package let length: UInt8

    package init(_ address: IPAddress, _ length: UInt8) {
        self.address = address
        self.length = length
    }

    /// Parses a network such as `192.0.2.0/24`, or a single address.
    package init(parsing text: String) throws(ConfigurationError) {
        let parts = text.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        guard parts.count <= 2, let address = IPAddress(literal: parts[0]) else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid network",
                fix: "use a network such as 192.0.2.0/24 or 2001:db8::/32, or an address")
        }
        let most: UInt8 = address.isIPv4 ? 32 : 128
        guard parts.count == 2 else {
            self.init(address, most)
            return
        }
        guard let length = UInt8(parts[1]), length <= most, "\(length)" == parts[1] else {
            throw ConfigurationError(
                "\"\(text)\" has an invalid prefix length \(parts[1])", fix: "write 0 to \(most) after the /")
        }
        let network = IPNetwork(address, length)
        guard network.start == address else {
            throw ConfigurationError(
                "\"\(text)\" has host bits set beyond its /\(length) prefix",
                fix: "write \(network.start)/\(length) for the network, or \(address) for the single address")
        }
        self = network
    }

    package func contains(_ other: IPAddress) -> Bool {
        guard other.isIPv4 == address.isIPv4 else { return false }
        return IPNetwork(other, length).start == start
    }

    /// The network's first address.
    package var start: IPAddress {
        if let number = address.v4 {
            return IPAddress(v4: length == 0 ? 0 : number & (.max << (32 - UInt32(length))))
        }
        let high =
            length >= 64 ? address.high : length == 0 ? 0 : address.high & (.max << (64 - UInt64(length)))
        let low = length <= 64 ? 0 : address.low & (.max << (128 - UInt64(length)))
        return IPAddress(high: high, low: low)
    }

    package var description: String {
        length == (address.isIPv4 ? 32 : 128) ? address.description : "\(address)/\(length)"
    }
}

extension IPAddress {
    /// Parses `192.0.2.7`, `2001:db8::7` or `[2001:db8::7]`. Returns nil for anything else.
    package init?(literal text: String) {
        var text = text
        if text.hasPrefix("["), text.hasSuffix("]") { text = String(text.dropFirst().dropLast()) }
        if NetworkAddressSyntax.isIPv4(text) {
            self.init(parsing: text)
            return
        }
        guard NetworkAddressSyntax.isIPv6(text), let address = IPAddress(groups: text) else { return nil }
        // Convert an IPv4-mapped IPv6 address to IPv4.
        if address.high == 0, address.low >> 32 == 0xFFFF {
            self.init(v4: UInt32(truncatingIfNeeded: address.low))
        } else {
            self = address
        }
    }

    /// Parses a text that `NetworkAddressSyntax` has accepted as an IPv6 address.
    private init?(groups text: String) {
        var before: [UInt8] = []
        var after: [UInt8]?
        let parts = text.split(separator: ":", omittingEmptySubsequences: false)
        for (index, part) in parts.enumerated() {
            var bytes: [UInt8] = []
            if part.isEmpty {
                // An empty part marks the `::` gap. Skip an empty first or last part, which comes from a leading or trailing `::`.
                if index > 0, index < parts.count - 1 { after = after ?? [] }
                continue
            } else if let number = UInt16(part, radix: 16) {
                bytes = [UInt8(number >> 8), UInt8(number & 0xFF)]
            } else if let number = IPAddress(parsing: String(part)) {
                bytes = number.bytes
            } else {
                return nil
            }
            if after == nil { before += bytes } else { after! += bytes }
        }
        let tail = after ?? []
        guard before.count + tail.count <= 16 else { return nil }
        self.init(before + [UInt8](repeating: 0, count: 16 - before.count - tail.count) + tail)
    }
}
