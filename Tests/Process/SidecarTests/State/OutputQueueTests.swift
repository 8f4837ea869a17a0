import Primitives
import Testing

@testable import Sidecar

@Suite("Replies on their way to a client")
struct OutputQueueTests {
    @Test(
        "queued bytes come out in order, whatever the chunk size", arguments: [1, 1000, 700_000, 3_000_000])
    func order(piece: Int) {
        var queue = ChunkedSendQueue()
        var written = 0
        var read = 0
        for round in 0..<60 {
            let size = round % 3 == 0 ? piece : piece / 2 + 1
            let bytes = (0..<min(size, 4096)).map { UInt8(truncatingIfNeeded: written + $0) }
            bytes.withUnsafeBytes { queue.append($0) }
            written += bytes.count
            // Less is taken than comes, and then all.
            let most = round < 40 ? bytes.count / 2 : written
            var left = most
            while left > 0, !queue.isEmpty {
                let taken = queue.send { waiting in
                    let count = min(waiting.count, left)
                    for index in 0..<count where waiting[index] != UInt8(truncatingIfNeeded: read + index) {
                        Issue.record("another byte at \(read + index)")
                        return -1
                    }
                    return count
                }
                guard taken > 0 else { return }
                read += taken
                left -= taken
            }
            #expect(queue.count == written - read)
        }
        #expect(queue.isEmpty && read == written)
    }

    @Test("the queue loses no bytes while its client doesn't read")
    func pieces() {
        var queue = ChunkedSendQueue()
        let reply = [UInt8](repeating: 7, count: Limits.stateOutputPiece / 3)
        for _ in 0..<30 { reply.withUnsafeBytes { queue.append($0) } }
        #expect(queue.send { _ in -1 } == -1)
        #expect(queue.count == 30 * reply.count)
        while !queue.isEmpty { _ = queue.send { min($0.count, 100_000) } }
        #expect(queue.send { $0.count } == 0)
    }
}
