import Primitives
import Testing
import Transport

struct BusyPollingTests {
    private struct Loop {
        var polling = BusyPollingHeuristic()
        var now = MonotonicTime(nanoseconds: 1_000_000_000)
        var polls = false

        /// Repeats waits of so many microseconds, and returns those that began with a poll.
        mutating func run(_ waits: [UInt64], times: Int = 20, sockets: Int = 1, bytes: Int = 100) -> [UInt64]
        {
            var polled: [UInt64] = []
            for wait in repeatElement(waits, count: times).joined() {
                let duration = MonotonicTime.Duration(nanoseconds: wait * 1_000)
                if polls { polled.append(wait) }
                now = now + duration
                polling.beginLoopIteration(
                    at: now, polled: polls ? min(duration, BusyPollingHeuristic.duration) : .seconds(0))
                polls = polling.endIterationAndDecideToPoll(at: now, sockets: sockets, bytesRead: bytes)
            }
            return polled
        }
    }

    @Test("the loop polls for a quick program, and sleeps for its distant peer")
    func sides() {
        var loop = Loop()
        #expect(loop.run([900, 40]) == Array(repeating: 40, count: 16))
        #expect(loop.run([900]) == [900])
    }

    @Test("bulk, several busy sockets and turns without input start no polling")
    func otherTraffic() {
        var loop = Loop()
        #expect(loop.run([40], bytes: 65_000).isEmpty)
        #expect(loop.run([40], sockets: 2).isEmpty)
        #expect(loop.run([40], bytes: 0).isEmpty)
    }

    @Test("answers that always come just after the poll are mostly slept for")
    func late() {
        var loop = Loop()
        #expect(loop.run([150], times: 100).count <= 20)
    }

    @Test("rare stalls cause no pause, and frequent ones do", arguments: [(2_000, false), (100, true)])
    func stalls(pollsBetween: Int, pauses: Bool) {
        var loop = Loop()
        var hasPaused = false
        for _ in 0..<10 {
            loop.polling.beginLoopIteration(at: loop.now, polled: .milliseconds(3))
            if loop.run([40], times: pollsBetween).count < pollsBetween - 10 { hasPaused = true }
        }
        #expect(hasPaused == pauses)
    }

    @Test("polling pauses after it has lost the processor, for five seconds at most")
    func stall() {
        var loop = Loop()
        loop.polling.beginLoopIteration(at: loop.now, polled: .seconds(60))
        #expect(loop.run([40]).isEmpty)
        loop.now = loop.now + .seconds(5)
        #expect(!loop.run([40]).isEmpty)
    }
}
