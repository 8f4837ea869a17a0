// The parsed head of an HTTP/1 request. Does no I/O.

import Primitives

package struct HTTPRequest: Equatable {
    /// The maximum size of a request head. It is large because a browser sends the cookies of all programs on the loopback address.
    static let bytesMaximum = 64 << 10

    package let method: String
    /// The percent-decoded segments of the path.
    package let path: [String]
    package private(set) var query: [String: String] = [:]
    /// The header fields, keyed by their lowercased names.
    package private(set) var headers: [String: String] = [:]

    /// - Parameter head: all lines before the empty one.
    package init?(parsing head: [UInt8]) {
        let message = HTTPMessageHead(parsing: head)
        guard let request = message.request, request.target.utf8.first == UInt8(ascii: "/") else {
            return nil
        }
        method = request.method
        headers = message.fields
        let (place, parameters) = HTTPRequest.splitOnce(ArraySlice(request.target.utf8), at: "?")
        path = place.split(separator: UInt8(ascii: "/")).map(HTTPRequest.percentDecoded)
        for parameter in parameters.split(separator: UInt8(ascii: "&")) {
            let spaced = parameter.map { $0 == UInt8(ascii: "+") ? UInt8(ascii: " ") : $0 }
            let (name, value) = HTTPRequest.splitOnce(spaced[...], at: "=")
            query[HTTPRequest.percentDecoded(name)] = HTTPRequest.percentDecoded(value)
        }
    }

    private static func splitOnce(
        _ bytes: ArraySlice<UInt8>, at joint: Unicode.Scalar
    ) -> (ArraySlice<UInt8>, ArraySlice<UInt8>) {
        guard let index = bytes.firstIndex(of: UInt8(ascii: joint)) else { return (bytes, []) }
        return (bytes[..<index], bytes[(index + 1)...])
    }

    /// Percent-decodes `bytes`. A percent sign that isn't followed by two hexadecimal digits is left unchanged.
    private static func percentDecoded(_ bytes: ArraySlice<UInt8>) -> String {
        var (rest, plain) = (bytes, [UInt8]())
        while let byte = rest.popFirst() {
            let digits = rest.prefix(2).compactMap { Character(Unicode.Scalar($0)).hexDigitValue }
            if byte == UInt8(ascii: "%"), digits.count == 2 {
                plain.append(UInt8(digits[0] << 4 | digits[1]))
                rest.removeFirst(2)
            } else {
                plain.append(byte)
            }
        }
        return String(decoding: plain, as: UTF8.self)
    }
}

extension HTTPRequest: SandboxParsableRequest {
    package var item: CBOR {
        .array([
            .text(method), .texts(path), .textKeyedMap(query, as: CBOR.text),
            .textKeyedMap(headers, as: CBOR.text),
        ])
    }

    package init(item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, count: 4)
        method = try fields.text(0)
        path = try fields.texts(1)
        query = try fields.textKeyedMap(2, as: \.asText)
        headers = try fields.textKeyedMap(3, as: \.asText)
    }
}
