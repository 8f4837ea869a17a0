// How a version is meant where somebody names one: `2` is 2.0 and 2.1.3, and not 20. Names, shares and policies go by it.

import Identity
import Primitives

/// The beginning of a version, by whole parts.
package struct VersionPrefix: Hashable, Comparable, Sendable, CustomStringConvertible {
    /// As a label of a name has it: `2-1` for `v2.1`. Lower case; what is neither letter nor digit is a hyphen.
    package let label: String

    /// A version as a name has it. Nil where nothing is left, or too much for a label.
    package init?(_ text: String) {
        guard let label = VersionPrefix.label(of: text),
            label.utf8.count + MeshNames.versionMark.utf8.count <= Limits.nameBytesMaximum
        else { return nil }
        self.label = label
    }

    /// A version as a certificate or a rule states it, of any length. Where no label comes of it, it is its own text.
    package init(stated text: String) { label = VersionPrefix.label(of: text) ?? text }

    private static func label(of text: String) -> String? {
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
        // `v1.4` and `1.4` are one version to those who write them.
        if bytes.count > 1, bytes[0] == UInt8(ascii: "v"), bytes[1] <= UInt8(ascii: "9"),
            bytes[1] != VersionPrefix.hyphen
        {
            bytes.removeFirst()
        }
        return bytes.isEmpty ? nil : String(decoding: bytes, as: UTF8.self)
    }

    private static let hyphen = UInt8(ascii: "-")

    package func covers(_ version: VersionPrefix) -> Bool {
        guard !label.isEmpty, version.label.utf8.count > label.utf8.count else {
            return version.label == label
        }
        return version.label.utf8.starts(with: label.utf8)
            && version.label.utf8.dropFirst(label.utf8.count).first == VersionPrefix.hyphen
    }

    /// All that cover this one: `2-1-3`, `2-1` and `2`.
    package var covering: [VersionPrefix] {
        let cuts = label.utf8.indices.dropFirst().filter { label.utf8[$0] == VersionPrefix.hyphen }
        return [self] + cuts.map { VersionPrefix(label: String(label[..<$0])) }
    }

    private init(label: String) { self.label = label }

    package var description: String { label }

    package static func < (left: VersionPrefix, right: VersionPrefix) -> Bool { left.label < right.label }
}
