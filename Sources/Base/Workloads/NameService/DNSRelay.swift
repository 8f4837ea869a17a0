// Forwards records from other name servers to the workload's resolver.

import Primitives

extension DNSQuestion {
    /// Builds the sidecar's response to this DNS question from another name server's `response`, keeping only the answer section.
    /// Returns nil if `response` can't be parsed, or answers a different question.
    ///
    /// Compression pointers in the records stay valid, because everything before the records keeps its length.
    package func relayedResponse(from response: [UInt8]) -> [UInt8]? {
        guard response.count >= 12, response[2] & 0x80 != 0, DNSQuestion.readUInt16(response, at: 4) == 1,
            let (name, nameEnd) = DNSQuestion.readName(in: response, at: 12), name == self.name,
            nameEnd + 4 == 12 + section.count, nameEnd + 4 <= response.count,
            DNSQuestion.readUInt16(response, at: nameEnd) == type
        else { return nil }
        let start = nameEnd + 4
        var end = start
        for _ in 0..<DNSQuestion.readUInt16(response, at: 6) {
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

    /// Returns the offset after the record (name, type, class, time to live, length, data) at `start`, or nil if it is malformed.
    private static func endOfRecord(_ bytes: [UInt8], at start: Int) -> Int? {
        var offset = start
        while offset < bytes.count {
            let length = Int(bytes[offset])
            // A name ends with either a compression pointer or the empty root label.
            if length & 0xC0 == 0xC0 {
                offset += 2
                break
            }
            guard length <= 63 else { return nil }
            offset += 1 + length
            if length == 0 { break }
        }
        guard offset + 10 <= bytes.count else { return nil }
        let end = offset + 10 + Int(readUInt16(bytes, at: offset + 8))
        return end <= bytes.count ? end : nil
    }
}

extension Limits {
    /// The maximum size of another name server's response, which is the limit of DNS over TCP.
    package static let dnsResponseBytesMaximum = 65_535
    /// The maximum number of CNAME records in one answer. A longer chain is omitted, and the addresses are returned for the
    /// queried name.
    package static let dnsAliasesMaximum = 16
}
