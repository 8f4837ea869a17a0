// Records that other name servers know, passed on to the workload's resolver.

import Primitives

extension DNSQuestion {
    /// The answer of another name server, to the same question, as ours: without its other sections. Nil
    /// where it can't be read, or answers something else.
    ///
    /// Names in records point back into the message. They stay right, since all before them is as long as it
    /// was.
    package func answer(relaying response: [UInt8]) -> [UInt8]? {
        guard response.count >= 12, response[2] & 0x80 != 0, DNSQuestion.count(response, at: 4) == 1,
            let (name, nameEnd) = DNSQuestion.name(in: response, at: 12), name == self.name,
            nameEnd + 4 == 12 + section.count, nameEnd + 4 <= response.count,
            DNSQuestion.count(response, at: nameEnd) == type
        else { return nil }
        let start = nameEnd + 4
        var end = start
        for _ in 0..<DNSQuestion.count(response, at: 6) {
            guard let next = DNSQuestion.endOfRecord(response, at: end) else { return nil }
            end = next
        }
        var out: [UInt8] = [UInt8(id >> 8), UInt8(id & 0xFF)]
        out += [0x80 | (recursionDesired ? 1 : 0), 0x80 | response[3] & 0x0F]
        out += [0, 1, response[6], response[7], 0, 0, 0, hasEDNS ? 1 : 0]
        out += section
        out += response[start..<end]
        if hasEDNS { out += DNSQuestion.extensions }
        return out
    }

    /// Name, type, class, time to live, length, data.
    private static func endOfRecord(_ bytes: [UInt8], at start: Int) -> Int? {
        var offset = start
        while offset < bytes.count {
            let length = Int(bytes[offset])
            // A pointer ends a name, and so does the root.
            if length & 0xC0 == 0xC0 {
                offset += 2
                break
            }
            guard length <= 63 else { return nil }
            offset += 1 + length
            if length == 0 { break }
        }
        guard offset + 10 <= bytes.count else { return nil }
        let end = offset + 10 + Int(count(bytes, at: offset + 8))
        return end <= bytes.count ? end : nil
    }
}

extension Limits {
    /// A response of another name server; by TCP it may be as long.
    package static let dnsResponseBytesMaximum = 65_535
    /// CNAME records of one answer. A longer chain is omitted, and the addresses belong to the question's name.
    package static let dnsAliasesMaximum = 16
}
