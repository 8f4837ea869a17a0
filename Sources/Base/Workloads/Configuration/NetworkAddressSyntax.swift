// Checks the syntax of addresses and host names, without resolving them.

import Identity
import Primitives

package enum NetworkAddressSyntax {
    static func isAlphanumeric(_ byte: UInt8) -> Bool {
        switch byte {
        case UInt8(ascii: "0")...UInt8(ascii: "9"), UInt8(ascii: "a")...UInt8(ascii: "z"),
            UInt8(ascii: "A")...UInt8(ascii: "Z"):
            true
        default: false
        }
    }

    /// Returns whether the text is an IPv4 or IPv6 address.
    package static func isAddress(_ text: String) -> Bool { isIPv4(text) || isIPv6(text) }

    /// Returns whether the text is four decimal numbers of at most 255, without leading zeros (which some parsers read as octal).
    package static func isIPv4(_ text: String) -> Bool {
        let parts = text.split(separator: ".", omittingEmptySubsequences: false)
        return parts.count == 4
            && parts.allSatisfy { part in
                (1...3).contains(part.utf8.count) && UInt8(part) != nil
                    && part.utf8.allSatisfy { (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }
                    && (part == "0" || !part.hasPrefix("0"))
            }
    }

    /// Returns whether the text is an IPv6 address (RFC 4291 §2.2), with at most one `::`, an optional IPv4 tail, and no zone.
    package static func isIPv6(_ text: String) -> Bool {
        guard text.utf8.count <= 45 else { return false }
        let halves = splitAtDoubleColon(text)
        guard halves.count <= 2 else { return false }
        var count = 0
        for (index, half) in halves.enumerated() where !half.isEmpty {
            guard let groups = ipv6GroupCount(half, allowsIPv4: index == halves.count - 1) else {
                return false
            }
            count += groups
        }
        return halves.count == 2 ? count <= 7 : count == 8
    }

    /// Splits the text at each `::`.
    private static func splitAtDoubleColon(_ text: String) -> [String] {
        var halves: [[UInt8]] = [[]]
        let bytes = Array(text.utf8)
        var index = 0
        while index < bytes.count {
            let isGap =
                bytes[index] == UInt8(ascii: ":") && index + 1 < bytes.count
                && bytes[index + 1] == UInt8(ascii: ":")
            if isGap {
                halves.append([])
                index += 2
            } else {
                halves[halves.count - 1].append(bytes[index])
                index += 1
            }
        }
        return halves.map { String(decoding: $0, as: UTF8.self) }
    }

    private static func ipv6GroupCount(_ text: String, allowsIPv4: Bool) -> Int? {
        let groups = text.split(separator: ":", omittingEmptySubsequences: false).map(String.init)
        var count = 0
        for (index, group) in groups.enumerated() {
            if allowsIPv4, index == groups.count - 1, isIPv4(group) {
                count += 2
            } else if (1...4).contains(group.utf8.count), UInt16(group, radix: 16) != nil,
                group.utf8.allSatisfy(isAlphanumeric)
            {
                count += 1
            } else {
                return nil
            }
        }
        return count
    }

    static func isUnspecified(_ address: String) -> Bool {
        address == "0.0.0.0"
            || (address.utf8.contains(UInt8(ascii: ":"))
                && address.utf8.allSatisfy { ":0.".utf8.contains($0) })
    }

    /// Returns whether the text is RFC 1123 labels joined by dots, with the last label not all digits. Also allows `_`, which
    /// some services use.
    package static func isHostName(_ text: String) -> Bool {
        let labels = text.split(separator: ".", omittingEmptySubsequences: false)
        let isShaped = labels.allSatisfy { label in
            (1...63).contains(label.utf8.count) && !label.hasPrefix("-") && !label.hasSuffix("-")
                && label.utf8.allSatisfy { isAlphanumeric($0) || "-_".utf8.contains($0) }
        }
        guard text.utf8.count <= 253, isShaped, let last = labels.last else { return false }
        return !last.utf8.allSatisfy { (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }
    }

    /// Returns whether `host` is a localhost name, a loopback address or the unspecified address.
    package static func isLocalhost(_ host: String) -> Bool {
        let names = ["localhost", "localhost.localdomain", "ip6-localhost", "ip6-loopback"]
        if names.contains(host) || host.hasSuffix(".localhost") { return true }
        if let number = IPAddress(parsing: host)?.v4 { return number >> 24 == 127 || number == 0 }
        // Match ::1 and :: in any of their spellings.
        return NetworkAddressSyntax.isIPv6(host) && host.allSatisfy { "01:".contains($0) }
            && host.count { $0 == "1" } <= 1 && (host.last == "1" || !host.contains("1"))
    }
}
