import Primitives
import SidecarLogic
import Testing

@Suite struct SlirpClockTests {
    /// The clock's reading as libslirp truncates it.
    func milliseconds(_ elapsed: MonotonicTime.Duration) -> UInt32 {
        UInt32(truncatingIfNeeded: SlirpClock.slirpNanoseconds(afterElapsed: elapsed) / 1_000_000)
    }

    @Test("the end of a UDP socket, four minutes ahead, is always later than now")
    func expiry() {
        let days = { (count: UInt64) in MonotonicTime.Duration.seconds(count * 86_400) }
        for minute in 0..<(200 * 1_440 as UInt64) {
            let now = milliseconds(.seconds(minute * 60 + 7))
            #expect(now &+ 240_000 > now && now > 0)
        }
        #expect(milliseconds(days(100)) > 0)
    }

    @Test("libslirp's clock runs at four fifths of real time")
    func speed() {
        let start = milliseconds(.seconds(1_000))
        #expect(milliseconds(.seconds(1_300)) - start == 240_000)
        #expect(
            SlirpClock.realMilliseconds(fromSlirpMilliseconds: 400) == 500
                && SlirpClock.realMilliseconds(fromSlirpMilliseconds: 1) == 2
                && SlirpClock.realMilliseconds(fromSlirpMilliseconds: 0) == 0)
        #expect(SlirpClock.realMilliseconds(fromSlirpMilliseconds: .max) == .max)
    }
}
