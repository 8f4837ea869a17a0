import SeededInput
import Testing

@testable import Runner

@Suite struct ReplyMutationTests {
    private static let property: Mutations.Property = (
        "redis-replies",
        { bytes in
            var whole = RedisReplyParser()
            whole.appendInput(bytes[...])
            var count = 0
            while let reply = try? whole.next() {
                count += reply == .none ? 0 : 1
                precondition(count <= bytes.count)
            }
        }
    )

    @Test("no damage to what a state says ends the program that reads it")
    func mutations() throws {
        let seed = Array("+OK\r\n:12\r\n$3\r\na\r\n\r\n$-1\r\n*2\r\n$1\r\nx\r\n:-1\r\n-ERR no\r\n".utf8)
        try Mutations.check("redis-replies", of: [Self.property], from: [seed])
    }
}
