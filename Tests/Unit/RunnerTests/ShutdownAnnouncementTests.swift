// When a host that shuts down stops waiting for its last status to spread.

import Primitives
import Testing

@testable import Runner

struct ShutdownAnnouncementTests {
    /// The first second at which the shutdown continues.
    private func end(writtenFrom: UInt64, heartbeats: [UInt64], aloneFrom: UInt64 = .max) -> UInt64? {
        func time(_ second: UInt64) -> MonotonicTime { MonotonicTime(nanoseconds: second * 1_000_000_000) }
        var announcement = ShutdownAnnouncementWait(at: time(0))
        return (0...20).first { second in
            announcement.pollWhetherShutdownMayContinue(
                isStatusWritten: second >= writtenFrom, areOtherHostsDown: second >= aloneFrom,
                lastHeartbeat: heartbeats.last { $0 <= second }.map(time), at: time(second))
        }
    }

    @Test("only heartbeats after the write count, and two are needed")
    func heartbeats() {
        #expect(end(writtenFrom: 0, heartbeats: Array(0...20)) == 2)
        #expect(end(writtenFrom: 3, heartbeats: Array(0...20)) == 5)
        #expect(end(writtenFrom: 0, heartbeats: [0, 6, 7]) == 7)
    }

    @Test("a host without peers or without its store still shuts down")
    func bounded() {
        #expect(end(writtenFrom: 0, heartbeats: [], aloneFrom: 4) == 4)
        #expect(end(writtenFrom: .max, heartbeats: Array(0...20)) == 10)
    }
}
