// The DNS search domains that a resolver appends to short names.

package enum SearchDomains {
    /// Returns the search domains.
    ///
    /// - Parameters:
    ///   - file: the contents of a resolv.conf, whose last `search` or `domain` line applies.
    ///   - host: this host's name, whose domain is used if there is no such line.
    package static func parse(resolvConf file: [UInt8], hostName host: [UInt8]) -> [String] {
        let lines = file.split(separator: UInt8(ascii: "\n")).map(lowercasedWords)
        let own = lowercasedWords(in: host.drop { $0 != UInt8(ascii: ".") }.dropFirst()).prefix(1)
        let domains = lines.last { ["search", "domain"].contains($0.first) }?.dropFirst() ?? own
        return domains.map { $0.hasSuffix(".") ? String($0.dropLast()) : $0 }.filter { !$0.isEmpty }
    }

    private static func lowercasedWords(in line: ArraySlice<UInt8>) -> [String] {
        line.split { [9, 10, 13, 32].contains($0) }.map { String(decoding: $0, as: UTF8.self).lowercased() }
    }
}
