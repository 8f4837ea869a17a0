import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import Testing
import Workloads

@Suite("What a collector says of spans that it took in part")
struct PartialSuccessTests {
    private static let message: [UInt8] = [0x08, 0x03, 0x12, 0x04] + Array("full".utf8)

    @Test("the number and the reason are read; an empty answer, JSON and damage say nothing")
    func reads() {
        let told = OTLPPartialSuccess(response: [0x0A, UInt8(Self.message.count)] + Self.message)
        #expect(told?.rejected == 3 && told?.message == "full")
        for other in [
            [], [0x0A, 0x00], Array("{}".utf8), [0x0A, 0x7F, 0x08], [0x08], [0x0A, 2, 0x08, 0xFF],
        ] {
            #expect(OTLPPartialSuccess(response: other) == nil, "\(other)")
        }
    }

    @Test("rejected spans count as lost, and a busy collector is left alone for as long as it says")
    func queue() {
        let start = MonotonicTime(nanoseconds: 1 << 40)
        func queue() -> SpanQueue {
            var queue = SpanQueue()
            for _ in 0..<5 {
                queue.append(
                    FlowRecord(
                        time: WallTime(seconds: 1), event: .close, flow: nil, direction: .outbound,
                        port: ServicePort(80, .tcp), source: .init(identity: "", version: "", endpoint: nil),
                        destination: .init(identity: "", version: "", endpoint: nil), isAllowed: true,
                        rule: "", head: PolicyEpochAndHash(epoch: 0, hash: [UInt8](repeating: 1, count: 32))!,
                        decisionEpoch: 1, bytesSent: 0, bytesReceived: 0, durationMilliseconds: 0, reason: nil
                    ), at: start)
            }
            _ = queue.takeNextBatch(at: start, ignoringDeadline: true)
            return queue
        }
        var partly = queue()
        partly.handleExportOutcome(.taken, at: start, rejectedCount: 2)
        #expect(partly.sentCount == 3 && partly.droppedCount == 2)
        var busy = queue()
        busy.handleExportOutcome(.later, at: start, retryAfter: .seconds(25))
        #expect(busy.deadline == start + .seconds(25))
        var shy = queue()
        shy.handleExportOutcome(.later, at: start, retryAfter: .seconds(25), jitter: 255)
        let pause = (shy.deadline ?? start) - start
        #expect(pause > .seconds(25) && pause < .seconds(32))
        var greedy = queue()
        greedy.handleExportOutcome(.later, at: start, retryAfter: .seconds(1_000_000))
        #expect(greedy.deadline == start + Limits.spanWaitMaximum)
    }
}
