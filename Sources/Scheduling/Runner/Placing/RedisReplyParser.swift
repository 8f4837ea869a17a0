// An incremental parser for the replies and messages of a server that speaks Redis's protocol (RESP2). Does no I/O.

struct RedisReplyParser {
    enum Reply: Equatable {
        case text([UInt8])
        case number(Int)
        case list([Reply])
        case error([UInt8])
        case none
    }

    struct MalformedReply: Error {}

    private static let depthMaximum = 4
    private static let bytesMaximum = 8 << 20
    private var bytes: [UInt8] = []
    private var start = 0

    mutating func appendInput(_ piece: ArraySlice<UInt8>) {
        if start > 0 {
            bytes.removeFirst(start)
            start = 0
        }
        bytes += piece
    }

    /// Returns the next reply, or nil if it is incomplete.
    mutating func next() throws(MalformedReply) -> Reply? {
        var place = start
        guard let reply = try parseReply(at: &place, depth: 0) else {
            guard bytes.count - start <= RedisReplyParser.bytesMaximum else { throw MalformedReply() }
            return nil
        }
        start = place
        return reply
    }

    private func parseReply(at index: inout Int, depth: Int) throws(MalformedReply) -> Reply? {
        guard let end = bytes[index...].firstIndex(of: UInt8(ascii: "\n")) else { return nil }
        guard end > index + 1, bytes[end - 1] == UInt8(ascii: "\r") else { throw MalformedReply() }
        let kind = bytes[index]
        let line = bytes[(index + 1)..<(end - 1)]
        index = end + 1
        switch kind {
        case UInt8(ascii: "+"): return .text(Array(line))
        case UInt8(ascii: "-"): return .error(Array(line))
        case UInt8(ascii: ":"), UInt8(ascii: "$"), UInt8(ascii: "*"): break
        default: throw MalformedReply()
        }
        guard let number = Int(String(decoding: line, as: UTF8.self)) else { throw MalformedReply() }
        if kind == UInt8(ascii: ":") { return .number(number) }
        guard number >= 0 else { return Reply.none }
        guard number <= RedisReplyParser.bytesMaximum else { throw MalformedReply() }
        if kind == UInt8(ascii: "$") {
            guard bytes.count >= index + number + 2 else { return nil }
            defer { index += number + 2 }
            return .text(Array(bytes[index..<(index + number)]))
        }
        guard depth < RedisReplyParser.depthMaximum else { throw MalformedReply() }
        var items: [Reply] = []
        for _ in 0..<number {
            guard let item = try parseReply(at: &index, depth: depth + 1) else { return nil }
            items.append(item)
        }
        return .list(items)
    }

    /// Encodes a command as a RESP array of bulk strings.
    static func encodeCommand(_ words: [[UInt8]]) -> [UInt8] {
        words.reduce(into: Array("*\(words.count)\r\n".utf8)) { out, word in
            out += Array("$\(word.count)\r\n".utf8) + word + [13, 10]
        }
    }
}
