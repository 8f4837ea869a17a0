// DNS messages (RFC 1035 §4): the queries of the workload's resolver, and the sidecar's responses.
//
// A query has one question and an optional EDNS payload size (RFC 6891). An unparsable query gets FORMERR if it has at least a
// header, and is dropped otherwise. Resolvers never compress names in questions, so a compression pointer in one is rejected.

import Identity
import Primitives

package struct DNSQuestion: Hashable, Sendable {
    package enum Kind: UInt16, Hashable, Sendable {
        case a = 1
        case ptr = 12
        case aaaa = 28
    }

    package var id: UInt16
    package var recursionDesired: Bool
    /// The raw question section (name, type and class), which the response repeats with its letter case preserved.
    package var section: [UInt8]
    /// The queried name, in lower case and without the trailing dot.
    package var name: String
    /// The numeric query type. `kind` maps it to A, PTR or AAAA.
    package var type: UInt16
    /// The largest UDP response that the resolver accepts, clamped to between 512 and 4,096 bytes; 512 if it doesn't specify a size.
    package var payloadBytesMaximum: Int
    package var hasEDNS: Bool

    package var kind: Kind? { Kind(rawValue: type) }
}

package enum DNSQueryError: Error, Hashable, Sendable {
    /// The message is shorter than a header, or isn't a query, so it gets no response.
    case drop
    /// Respond with this response code and the query's id.
    case answer(id: UInt16, code: UInt8)
}

package enum DNSResponseCode {
    package static let noError: UInt8 = 0
    package static let formatError: UInt8 = 1
    package static let serverFailure: UInt8 = 2
    package static let nameError: UInt8 = 3
    package static let notImplemented: UInt8 = 4
    package static let refused: UInt8 = 5
}

extension DNSQuestion {
    package init(reading bytes: [UInt8]) throws(DNSQueryError) {
        guard bytes.count >= 12, bytes[2] & 0x80 == 0 else { throw .drop }
        id = UInt16(bytes[0]) << 8 | UInt16(bytes[1])
        let malformed = DNSQueryError.answer(id: id, code: DNSResponseCode.formatError)
        guard bytes[2] >> 3 & 0x0F == 0 else {
            throw .answer(id: id, code: DNSResponseCode.notImplemented)
        }
        recursionDesired = bytes[2] & 1 == 1
        guard DNSQuestion.readUInt16(bytes, at: 4) == 1 else { throw malformed }
        guard let (name, end) = DNSQuestion.readName(in: bytes, at: 12), end + 4 <= bytes.count else {
            throw malformed
        }
        self.name = name
        type = DNSQuestion.readUInt16(bytes, at: end)
        guard DNSQuestion.readUInt16(bytes, at: end + 2) == 1 else {
            throw .answer(id: id, code: DNSResponseCode.refused)
        }
        section = Array(bytes[12..<end + 4])
        payloadBytesMaximum = 512
        hasEDNS = false
        // Check for an EDNS OPT record: the root name, type 41, and the payload size in the class field.
        let additional = end + 4
        if DNSQuestion.readUInt16(bytes, at: 10) >= 1, DNSQuestion.readUInt16(bytes, at: 6) == 0,
            DNSQuestion.readUInt16(bytes, at: 8) == 0, additional + 11 <= bytes.count,
            bytes[additional] == 0, DNSQuestion.readUInt16(bytes, at: additional + 1) == 41
        {
            hasEDNS = true
            payloadBytesMaximum = max(512, min(4096, Int(DNSQuestion.readUInt16(bytes, at: additional + 3))))
        }
    }

    static func readUInt16(_ bytes: [UInt8], at offset: Int) -> UInt16 {
        UInt16(bytes[offset]) << 8 | UInt16(bytes[offset + 1])
    }

    static func readName(in bytes: [UInt8], at start: Int) -> (String, end: Int)? {
        var labels: [String] = []
        var offset = start
        while offset < bytes.count, offset - start < 255 {
            let length = Int(bytes[offset])
            offset += 1
            if length == 0 { return (labels.joined(separator: "."), offset) }
            guard length <= 63, offset + length <= bytes.count else { return nil }
            let label = bytes[offset..<offset + length].map(lowerCase)
            guard label.allSatisfy({ (0x21...0x7E).contains($0) && $0 != UInt8(ascii: ".") }) else {
                return nil
            }
            labels.append(String(decoding: label, as: UTF8.self))
            offset += length
        }
        return nil
    }

    private static func lowerCase(_ byte: UInt8) -> UInt8 {
        (UInt8(ascii: "A")...UInt8(ascii: "Z")).contains(byte) ? byte | 0x20 : byte
    }
}

// MARK: - Answers

extension DNSQuestion {
    /// How long resolvers may cache an answer. It is short, because a name's resolution may change at any time.
    package static let timeToLiveSeconds: UInt32 = 5

    package func answer(code: UInt8) -> [UInt8] { encodeResponse(code: code, records: []) }

    package func answer(addresses: [IPAddress], timeToLive: UInt32 = timeToLiveSeconds) -> [UInt8] {
        let records = addresses.map { address in
            encodeRecord(type: (address.isIPv4 ? Kind.a : .aaaa).rawValue, timeToLive, address.bytes)
        }
        return encodeResponse(code: DNSResponseCode.noError, records: records)
    }

    /// Returns a response with a CNAME chain and the addresses of its last name.
    ///
    /// - Parameter aliases: at most `Limits.dnsAliasesMaximum` valid host names. The last is the canonical name.
    package func answer(aliases: [String], addresses: [IPAddress]) -> [UInt8] {
        let timeToLive: UInt32 = DNSQuestion.timeToLiveSeconds
        var records: [[UInt8]] = []
        var owner: Int = 12
        var end: Int = 12 + section.count
        for alias in aliases {
            let name: [UInt8] = DNSQuestion.encodedName(alias)
            let bytes: [UInt8] = encodeRecord(
                type: DNSQuestion.canonicalName, timeToLive, name, nameOffset: owner)
            records.append(bytes)
            end += bytes.count
            owner = end - name.count
        }
        for address in addresses {
            let kind: Kind = address.isIPv4 ? .a : .aaaa
            records.append(encodeRecord(type: kind.rawValue, timeToLive, address.bytes, nameOffset: owner))
        }
        return encodeResponse(code: DNSResponseCode.noError, records: records)
    }

    /// The type of CNAME records.
    private static let canonicalName: UInt16 = 5

    package func answer(pointer name: String) -> [UInt8] {
        encodeResponse(
            code: DNSResponseCode.noError,
            records: [
                encodeRecord(
                    type: Kind.ptr.rawValue, DNSQuestion.timeToLiveSeconds, DNSQuestion.encodedName(name))
            ])
    }

    /// The type of SRV queries (RFC 2782).
    package static let services: UInt16 = 33

    package func answer(services: [SRVTarget]) -> [UInt8] {
        let records = services.map { place in
            // All SRV records have priority 0 and weight 0.
            let data =
                [0, 0, 0, 0, UInt8(place.port >> 8), UInt8(place.port & 0xFF)]
                + DNSQuestion.encodedName(place.host)
            return encodeRecord(type: DNSQuestion.services, DNSQuestion.timeToLiveSeconds, data)
        }
        return encodeResponse(code: DNSResponseCode.noError, records: records)
    }

    private static func encodedName(_ name: String) -> [UInt8] {
        var data: [UInt8] = []
        for label in name.split(separator: ".") {
            data.append(UInt8(truncatingIfNeeded: label.utf8.count))
            data += Array(label.utf8)
        }
        return data + [0]
    }

    /// Returns the response unchanged if it fits the resolver's UDP size, and otherwise one with the truncation bit and no records.
    package func truncatedToFit(_ response: [UInt8]) -> [UInt8] {
        guard response.count > payloadBytesMaximum else { return response }
        var short = self.encodeResponse(code: response[3] & 0x0F, records: [])
        short[2] |= 0x02
        return short
    }

    /// Returns a header-only error response, for a query that couldn't be parsed or isn't supported.
    package static func errorResponse(id: UInt16, code: UInt8) -> [UInt8] {
        [UInt8(id >> 8), UInt8(id & 0xFF), 0x80, 0x80 | code, 0, 0, 0, 0, 0, 0, 0, 0]
    }

    /// Encodes a resource record.
    ///
    /// - Parameter owner: the offset of the record's name in the message. The question's name is at offset 12.
    private func encodeRecord(type: UInt16, _ timeToLive: UInt32, _ data: [UInt8], nameOffset owner: Int = 12)
        -> [UInt8]
    {
        var bytes: [UInt8] = [0xC0 | UInt8(owner >> 8 & 0x3F), UInt8(owner & 0xFF)]
        bytes += [0, UInt8(type & 0xFF), 0, 1]
        for shift in [24, 16, 8, 0] { bytes.append(UInt8(truncatingIfNeeded: timeToLive >> UInt32(shift))) }
        bytes += [UInt8(truncatingIfNeeded: data.count >> 8), UInt8(truncatingIfNeeded: data.count)]
        return bytes + data
    }

    private func encodeResponse(code: UInt8, records: [[UInt8]]) -> [UInt8] {
        var out: [UInt8] = [UInt8(id >> 8), UInt8(id & 0xFF)]
        // Set the flags for an authoritative response with recursion available, and echo the query's recursion-desired bit.
        out += [0x84 | (recursionDesired ? 1 : 0), 0x80 | code]
        out += [0, 1, UInt8(records.count >> 8 & 0xFF), UInt8(records.count & 0xFF), 0, 0]
        out += [0, hasEDNS ? 1 : 0]
        out += section
        for record in records { out += record }
        if hasEDNS { out += DNSQuestion.extensions }
        return out
    }

    /// The EDNS OPT record of responses, which advertises 4,096 bytes over UDP.
    static let extensions: [UInt8] = [0, 0, 41, 0x10, 0x00, 0, 0, 0, 0, 0, 0]
}
