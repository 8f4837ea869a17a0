import Primitives
import Testing

@testable import Sidecar

struct SocketChurnTests {
    @Test("buffers are reused from 64 closed sockets a second, until a second has fewer")
    func churn() {
        var churn = SocketCloseRateTracker()
        var now = MonotonicTime(nanoseconds: 0)
        func changes(closingEvery milliseconds: UInt64) -> [Bool] {
            (0..<500).compactMap { _ in
                now = now + .milliseconds(milliseconds)
                churn.recordClose()
                return churn.pollHighCloseRateChange(at: now)
            }
        }
        #expect(changes(closingEvery: 20).isEmpty)
        #expect(changes(closingEvery: 10) == [true])
        #expect(changes(closingEvery: 20) == [false])
    }
}
