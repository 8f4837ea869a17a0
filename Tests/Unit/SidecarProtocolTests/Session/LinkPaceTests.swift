import Primitives
import SidecarProtocol
import Testing

@Suite("The pace of a link")
struct LinkPaceTests {
    /// Each reading is the round trip in milliseconds, and the retransmissions so far.
    private func pace(window: UInt64 = 50_000, shortest: UInt64 = 40, _ readings: (UInt64, UInt32)...)
        -> TCPPacingState
    {
        var pace = TCPPacingState()
        for (index, (roundTrip, retransmissions)) in readings.enumerated() {
            let now = MonotonicTime(nanoseconds: 0) + .milliseconds(5 * UInt64(index))
            #expect(pace.isSampleDue(at: now))
            pace.updatePacing(
                from: TCPPacingState.TCPStatisticsSample(
                    windowBytes: window, roundTrip: .milliseconds(roundTrip),
                    shortestRoundTrip: .milliseconds(shortest), retransmissions: retransmissions), at: now)
            #expect(!pace.isSampleDue(at: now + .milliseconds(4)))
        }
        return pace
    }

    @Test("a turn is 5 ms of the rate, within its bounds")
    func turns() {
        #expect(pace((40, 0)).turnBytes == 6_250 && pace((40, 0)).isSlow)
        #expect(pace(window: 14_480, (40, 0)).turnBytes == 4_096)
        #expect(pace(window: .max, (1, 0)).turnBytes == 65_000 && !pace(window: 14_480, (1, 0)).isSlow)
        #expect(!pace((0, 0)).isSlow)
    }

    @Test("two losses without a queue on a long path ask for BBR, and no other losses do")
    func losses() {
        #expect(pace((41, 0), (41, 1), (42, 1), (49, 2), (200, 2)).wantsBBR)
        #expect(!pace((41, 9), (41, 10), (41, 10)).wantsBBR)
        #expect(!pace((70, 0), (70, 1), (70, 2), (50, 3), (70, 4)).wantsBBR)
        #expect(!pace(shortest: 4, (4, 0), (4, 1), (4, 2), (4, 3)).wantsBBR)
    }
}
