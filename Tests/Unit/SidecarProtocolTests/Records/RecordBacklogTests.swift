import Identity
import Primitives
import SidecarProtocol
import Testing
import Workloads

@Suite("Records that wait for the disk")
struct RecordBacklogTests {
    private let room = 16

    private func record(_ second: Int64) -> FlowRecord {
        FlowRecord(
            time: WallTime(seconds: second), event: .open, flow: nil, direction: .outbound,
            port: ServicePort(80, .tcp), source: .init(identity: "", version: "", endpoint: nil),
            destination: .init(identity: "", version: "", endpoint: nil), isAllowed: true, rule: "",
            head: PolicyEpochAndHash(epoch: 0, hash: [UInt8](repeating: 1, count: 32))!, decisionEpoch: 1,
            bytesSent: 0, bytesReceived: 0, durationMilliseconds: 0, reason: nil)
    }

    private func append(_ second: Int64, _ backlog: inout FlowRecordWriteQueue) -> Bool {
        backlog.enqueueIfNotFull(record(second))
    }

    private func filled(_ count: Int) -> FlowRecordWriteQueue {
        var backlog = FlowRecordWriteQueue(room: room)
        for second in 0..<count { #expect(append(Int64(second), &backlog) == true) }
        return backlog
    }

    @Test("as many wait as there is room for; one more is lost, and counted in a gap")
    func limit() throws {
        var backlog = filled(room)
        #expect(backlog.gap == nil)
        #expect(append(100, &backlog) == false)
        #expect(append(120, &backlog) == false)
        let expected = FlowRecordGap(
            cause: .queue, lost: 2, from: WallTime(seconds: 100), until: WallTime(seconds: 120))
        #expect(backlog.gap == expected)
        let taken = backlog.takeBatch()
        #expect(taken.records.count == room && taken.gap == expected)
        #expect(backlog.gap == nil)
        // The records that were taken aren't written yet, and still take room.
        #expect(append(130, &backlog) == false)
        backlog.recordWriteResult(written: 1, unwrittenGap: nil, didFail: false)
        #expect(append(131, &backlog) == true)
    }

    @Test("backlog pressure starts at three quarters full, and ends at half full")
    func pressed() {
        var backlog = filled(11)
        #expect(!backlog.isPressed)
        #expect(append(0, &backlog) == true)
        #expect(backlog.isPressed)
        _ = backlog.takeBatch()
        backlog.recordWriteResult(written: 4, unwrittenGap: nil, didFail: false)
        #expect(backlog.isPressed)
        backlog.recordWriteResult(written: 1, unwrittenGap: nil, didFail: false)
        #expect(!backlog.isPressed)
    }

    @Test("a failing disk causes backlog pressure until a write succeeds, however much room is left")
    func refused() {
        var backlog = filled(1)
        _ = backlog.takeBatch()
        backlog.recordWriteResult(written: 0, unwrittenGap: nil, didFail: true)
        #expect(backlog.isPressed)
        backlog.recordWriteResult(written: 1, unwrittenGap: nil, didFail: false)
        #expect(!backlog.isPressed && backlog.count == 0)
    }

    @Test("a gap that isn't written yet grows with what is lost meanwhile, and says that the disk was why")
    func gaps() {
        var backlog = filled(room)
        #expect(append(50, &backlog) == false)
        let gap = backlog.takeBatch().gap
        #expect(gap?.cause == .queue)
        backlog.recordWriteResult(written: 0, unwrittenGap: gap, didFail: true)
        #expect(append(60, &backlog) == false)
        #expect(
            backlog.gap
                == FlowRecordGap(
                    cause: .disk, lost: 2, from: WallTime(seconds: 50), until: WallTime(seconds: 60)))
    }
}
