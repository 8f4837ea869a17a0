// The validity and the names of an X.509 certificate (RFC 5280). Nothing is verified: Caddy and browsers do that.

import HostSupport
import Primitives

package struct X509Summary: Equatable {
    /// The start of the validity period, in seconds since 1970.
    let begin: Int
    let end: Int
    package let names: [String]

    typealias Element = (tag: UInt8, content: ArraySlice<UInt8>)
    private static let alternativeNames: [UInt8] = [0x55, 0x1D, 0x11]

    /// Parses the first certificate in the text.
    package init?(pem: String) {
        guard let bytes = X509Summary.pemBlock("CERTIFICATE", in: pem) else { return nil }
        self.init(der: bytes)
    }

    init?(der: [UInt8]) {
        let inside = X509Summary.derElements
        guard let whole = inside(der[...]).first, let signed = inside(whole.content).first else { return nil }
        // Drop the version field, so that the fields start with serial number, algorithm, issuer and validity.
        let fields = inside(signed.content).filter { $0.tag != 0xA0 }
        guard fields.count > 3, case let times = inside(fields[3].content).compactMap(X509Summary.parseTime),
            times.count == 2
        else { return nil }
        begin = times[0]
        end = times[1]
        let extensions = fields.filter { $0.tag == 0xA3 }.flatMap { inside($0.content) }.flatMap {
            inside($0.content)
        }
        let value = extensions.map { inside($0.content) }.first {
            $0.first?.content.elementsEqual(X509Summary.alternativeNames) == true
        }?.last
        names = inside(value?.content ?? []).flatMap { inside($0.content) }.filter { $0.tag == 0x82 }.map {
            String(decoding: $0.content, as: UTF8.self).lowercased()
        }
    }

    package func covers(_ name: String) -> Bool {
        names.contains(name) || names.contains("*" + name.drop { $0 != "." })
    }

    /// Returns the decoded contents of the first PEM block with the given label.
    static func pemBlock(_ label: String, in pem: String) -> [UInt8]? {
        guard let begin = pem.firstRange(of: "-----BEGIN \(label)-----") else { return nil }
        return Base64.decode(String(pem[begin.upperBound...].prefix { $0 != "-" }))
    }

    /// Parses consecutive DER elements, and stops at the first malformed element.
    static func derElements(_ bytes: ArraySlice<UInt8>) -> [Element] {
        var rest = bytes
        var found = [Element]()
        while let tag = rest.popFirst(), let first = rest.popFirst() {
            let digits = first < 0x80 ? 0 : Int(first & 0x7F)
            guard digits <= min(3, rest.count) else { break }
            let length = first < 0x80 ? Int(first) : rest.prefix(digits).reduce(0) { $0 << 8 | Int($1) }
            guard digits + length <= rest.count else { break }
            found.append((tag, rest.dropFirst(digits).prefix(length)))
            rest = rest.dropFirst(digits + length)
        }
        return found
    }

    private static func parseTime(_ element: Element) -> Int? {
        var digits = Array(element.content)
        if element.tag == 0x17, let decade = digits.first {
            digits = Array((decade < UInt8(ascii: "5") ? "20" : "19").utf8) + digits
        }
        guard digits.count == 15 else { return nil }
        let parts = [0..<4, 4..<6, 6..<8, 8..<10, 10..<12, 12..<15].map {
            String(decoding: digits[$0], as: UTF8.self)
        }
        return WallTime.seconds(
            rfc3339: parts[..<3].joined(separator: "-") + "T" + parts[3...].joined(separator: ":"))
    }
}
