import Glibc
import SystemIO
import Testing

@testable import Node

@Suite("Forwarding of relayed connections")
struct SocketSplicerTests {
    @Test("bytes that passed without a rate limit don't count against a later limit")
    func laterLimit() throws {
        let splicer = try SocketSplicer()
        let (sender, first) = try #require(Socket.pair(isBlocking: false))
        let (receiver, second) = try #require(Socket.pair(isBlocking: false))
        defer { for end in [sender, receiver] { close(end) } }
        splicer.startForwarding(between: first, and: second)
        func passes(_ count: Int) -> Bool {
            var bytes = [UInt8](repeating: 7, count: count)
            var left = write(sender, bytes, count)
            guard left == count else { return false }
            while left > 0, Poll.wait(for: .input(receiver), milliseconds: 30_000) == .ready {
                let received = read(receiver, &bytes, left)
                guard received > 0 else { return false }
                left -= received
            }
            return left == 0
        }

        for _ in 0..<256 { try #require(passes(16_384)) }
        // At this rate, the bytes above would take more than an hour.
        splicer.setRateLimit(1_000)
        for _ in 0..<3 { try #require(passes(1)) }
    }
}
