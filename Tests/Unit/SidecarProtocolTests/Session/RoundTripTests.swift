import Primitives
import Testing

@testable import SidecarProtocol

struct RoundTripTests {
    @Test("the shortest round trip outlasts a rekey, and expires once later keys have their own")
    func rekeys() {
        let now = MonotonicTime(nanoseconds: 1)
        var clocks = SessionTimers(start: now, isInitiator: true)
        func measure(milliseconds: UInt64) {
            let ping = clocks.registerOutgoingPing(at: now)
            _ = clocks.recordPongAndCheckIfRemeasuring(ping, at: now + .milliseconds(milliseconds))
        }
        measure(milliseconds: 1)
        clocks.recordRekeyFinished(at: now)
        clocks.recordRekeyFinished(at: now)
        #expect(clocks.shortestRoundTrip == .milliseconds(1))
        measure(milliseconds: 20)
        measure(milliseconds: 30)
        #expect(clocks.shortestRoundTrip == .milliseconds(1))
        clocks.recordRekeyFinished(at: now)
        #expect(clocks.shortestRoundTrip == .milliseconds(20))
    }
}
