// Matching of versions by prefix: `2` matches 2.0 and 2.1.3, but not 20. DNS names, traffic splits and policies use this.

import Identity
import Primitives

/// A version prefix that consists of whole components.
package struct VersionPrefix: Hashable, Comparable, Sendable, CustomStringConvertible {
    /// The prefix as a DNS label, such as `2-1` for `v2.1`. It is lower case, and characters other than letters and digits become
    /// hyphens.
    package let label: String

    /// Parses the version in a DNS name. Returns nil if its label would be empty or too long.
    package init?(_ text: String) {
        guard let label = VersionPrefix.dnsLabel(of: text),
            label.utf8.count + MeshDNSNames.versionMark.utf8.count <= Limits.nameBytesMaximum
        else { return nil }
        self.label = label
    }

    /// Parses a version of any length from a certificate or a rule. If the text can't be converted to a DNS label, it is used
    /// unchanged.
    package init(stated text: String) { label = VersionPrefix.dnsLabel(of: text) ?? text }

    private static func dnsLabel(of text: String) -> String? {
        var bytes: [UInt8] = []
        for byte in text.utf8 {
            switch byte {
            case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "0")...UInt8(ascii: "9"):
                bytes.append(byte)
            case UInt8(ascii: "A")...UInt8(ascii: "Z"): bytes.append(byte + 32)
            default:
                if let last = bytes.last, last != VersionPrefix.hyphen { bytes.append(VersionPrefix.hyphen) }
            }
        }
        if bytes.last == VersionPrefix.hyphen { bytes.removeLast() }
        // Drop a leading `v` before a digit, because `v1.4` and `1.4` mean the same version.
        if bytes.count > 1, bytes[0] == UInt8(ascii: "v"), bytes[1] <= UInt8(ascii: "9"),
            bytes[1] != VersionPrefix.hyphen
        {
            bytes.removeFirst()
        }
        return bytes.isEmpty ? nil : String(decoding: bytes, as: UTF8.self)
    }

    private static let hyphen = UInt8(ascii: "-")

    package func isPrefix(of version: VersionPrefix) -> Bool {
        guard !label.isEmpty, version.label.utf8.count > label.utf8.count else {
            return version.label == label
        }
        return version.label.utf8.starts(with: label.utf8)
            && version.label.utf8.dropFirst(label.utf8.count).first == VersionPrefix.hyphen
    }

    /// All prefixes that match this version: for `2-1-3`, these are `2-1-3`, `2-1` and `2`.
    package var matchingPrefixes: [VersionPrefix] {
        let cuts = label.utf8.indices.dropFirst().filter { label.utf8[$0] == VersionPrefix.hyphen }
        return [self] + cuts.map { VersionPrefix(label: String(label[..<$0])) }
    }

    private init(label: String) { self.label = label }

    package var description: String { label }

    package static func < (left: VersionPrefix, right: VersionPrefix) -> Bool { left.label < right.label }
}
