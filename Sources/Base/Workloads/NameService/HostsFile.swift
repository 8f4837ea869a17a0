// Searches the content of a host's /etc/hosts.

import Identity
import Primitives

package struct HostsFile: Sendable {
    private let bytes: [UInt8]

    package init(_ bytes: [UInt8]) { self.bytes = bytes }

    /// Returns whether the file lists `name`, which must be in lower case and without a trailing dot.
    package func contains(_ name: String) -> Bool {
        let wanted: [UInt8] = Array(name.utf8)
        return fieldsOfFirstLine { words in
            words.dropFirst().contains { word in
                word.count == wanted.count && word.elementsEqual(wanted) { HostsFile.lowerCase($0) == $1 }
            }
        } != nil
    }

    /// Returns the first name on the address's first line, as gethostbyaddr(3) does. Returns nil if there is no such line or the
    /// name is invalid.
    package func name(of address: IPAddress) -> String? {
        let entry: [ArraySlice<UInt8>]? = fieldsOfFirstLine { words in
            // Skip 0.x addresses without parsing them, because blocklists have very many lines for 0.0.0.0.
            !words[0].starts(with: "0.".utf8)
                && IPAddress(literal: String(decoding: words[0], as: UTF8.self)) == address
        }
        guard let entry else { return nil }
        let name: String = String(decoding: entry[1], as: UTF8.self)
        return NetworkAddressSyntax.isHostName(name) ? name : nil
    }

    /// The words of the first matching line that has an address and a name.
    private func fieldsOfFirstLine(where matches: ([ArraySlice<UInt8>]) -> Bool) -> [ArraySlice<UInt8>]? {
        for line in bytes.split(separator: UInt8(ascii: "\n")) {
            let text: ArraySlice<UInt8> = line.prefix { $0 != UInt8(ascii: "#") }
            let words: [ArraySlice<UInt8>] = text.split { $0 == 32 || $0 == 9 || $0 == 13 }
            if words.count > 1, matches(words) { return words }
        }
        return nil
    }

    private static func lowerCase(_ byte: UInt8) -> UInt8 {
        (UInt8(ascii: "A")...UInt8(ascii: "Z")).contains(byte) ? byte | 0x20 : byte
    }
}
