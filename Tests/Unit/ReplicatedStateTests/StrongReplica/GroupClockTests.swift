import Primitives
import Testing

@testable import ReplicatedState

@Suite("The group clock for key expiry")
struct GroupClockTests {
    private func now(_ monotonic: UInt64, _ wall: Int64) -> Now {
        Now(
            monotonic: MonotonicTime(nanoseconds: monotonic * 1_000_000_000), wall: WallTime(seconds: wall))
    }

    @Test("a replica whose clock is an hour off goes on by the leader's time, and steps don't change it")
    func hourOff() {
        var clock = RaftKeyExpiryClock()
        #expect(clock.leaderAlignedTime(at: now(10, 5_000)).wall == WallTime(seconds: 5_000))
        clock.recordLeaderTime(WallTime(seconds: 1_400), at: now(10, 5_000))
        #expect(clock.leaderAlignedTime(at: now(12, 5_002)).wall == WallTime(seconds: 1_402))
        // The own clock is put right by half an hour, and that isn't enough.
        #expect(clock.leaderAlignedTime(at: now(12, 3_202)).wall == WallTime(seconds: 1_402))
    }

    @Test("a small difference from the leader's clock is ignored")
    func nearly() {
        var clock = RaftKeyExpiryClock()
        clock.recordLeaderTime(WallTime(seconds: 1_003), at: now(10, 1_000))
        #expect(clock.leaderAlignedTime(at: now(20, 1_010)).wall == WallTime(seconds: 1_010))
    }
}
