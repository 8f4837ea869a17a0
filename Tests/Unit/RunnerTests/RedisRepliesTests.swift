import Testing

@testable import Runner

@Suite struct RedisRepliesTests {
    private static let stream = Array(
        "+OK\r\n:12\r\n$3\r\na\r\n\r\n$-1\r\n*2\r\n$1\r\nx\r\n:-1\r\n-ERR no\r\n".utf8)
    private static let replies: [RedisReplyParser.Reply] = [
        .text(Array("OK".utf8)), .number(12), .text(Array("a\r\n".utf8)), .none,
        .list([.text([UInt8(ascii: "x")]), .number(-1)]), .error(Array("ERR no".utf8)),
    ]

    @Test("replies are the same in whatever pieces they come")
    func pieces() throws {
        for size in 1...Self.stream.count {
            var reader = RedisReplyParser()
            var read: [RedisReplyParser.Reply] = []
            for start in stride(from: 0, to: Self.stream.count, by: size) {
                reader.appendInput(Self.stream[start..<min(start + size, Self.stream.count)])
                while let reply = try reader.next() { read.append(reply) }
            }
            #expect(read == Self.replies)
        }
    }

    @Test("a malformed reply is refused instead of waiting for more bytes")
    func malformed() {
        for text in ["hello\r\n", "$x\r\n", "*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n", "\n", "$99999999\r\n"] {
            var reader = RedisReplyParser()
            reader.appendInput(Array(text.utf8)[...])
            #expect(throws: RedisReplyParser.MalformedReply.self, "\(text)") { _ = try reader.next() }
        }
    }
}
