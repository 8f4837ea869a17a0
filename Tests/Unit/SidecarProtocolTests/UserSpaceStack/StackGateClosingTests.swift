import Primitives
import SidecarLogic
import Testing
import Workloads

@Suite("The gate keeps FINs and resets in order with the bytes")
struct StackGateClosingTests {
    private func queues(
        hasToWrite: Bool = false, unread: Int = 0, unacknowledged: Int = 0, received: UInt64 = 0
    )
        -> SocketQueueState
    {
        var queues = SocketQueueState(hasToWrite: hasToWrite)
        (queues.unread, queues.unacknowledged, queues.received) = (unread, unacknowledged, received)
        return queues
    }

    private func open(_ side: ConnectionBench.Side) throws -> ConnectionBench {
        let bench = try ConnectionBench(side)
        bench.gate.gate.exchangesEnds = true
        return bench
    }

    @Test(
        "the workload's FIN waits until libslirp has written its bytes",
        arguments: ConnectionBench.Side.allCases)
    func workloadEnd(_ side: ConnectionBench.Side) throws {
        let bench = try open(side)
        let first = bench.gate.receive(
            bench.workload([.fin, .ack], 1001, acknowledging: 501, data: [1, 2, 3]))
        #expect(first.injected == [bench.workload(.ack, 1001, acknowledging: 501, data: [1, 2, 3])])
        #expect(bench.gate.review(bench.flow, queues(hasToWrite: true)).isEmpty)

        let effects = bench.gate.review(bench.flow)
        let end = try #require(effects.injected.first?.tcp)
        #expect(end.flags == [.fin, .ack] && end.sequence == 1004 && end.acknowledgement == 501)
        #expect(
            effects.first
                == (side == .peer
                    ? .report(.ended(UserSpaceStackConnectionID(number: 1), isClean: true))
                    : .closeInOrder(bench.flow)))
        #expect(bench.gate.gate.flowsUnderReview.isEmpty && bench.gate.gate.hasForwardedFIN(bench.flow))
    }

    @Test(
        "the workload's reset waits for the bytes before it, and for a second without progress at most",
        arguments: [true, false])
    func workloadReset(stalls: Bool) throws {
        let bench = try open(.egress)
        #expect(!bench.gate.receive(bench.workload([.rst, .ack], 1001, acknowledging: 501)).reachesStack)
        #expect(bench.stack(.ack, 501, acknowledging: 1001) == .drop)
        for left in [9, 8, 7] {
            #expect(bench.gate.review(bench.flow, queues(unacknowledged: left)).isEmpty)
            bench.gate.now = bench.gate.now + .milliseconds(999)
        }
        if stalls { bench.gate.now = bench.gate.now + .milliseconds(1) }
        let effects = bench.gate.review(bench.flow, queues(unacknowledged: stalls ? 7 : 0))
        #expect(effects.injected.first?.tcp?.flags == .rst)
        #expect(bench.gate.gate.closeCause(of: bench.flow) == .reset)
    }

    @Test(
        "the sidecar hears of the workload's reset, unless it is of an earlier release",
        arguments: [true, false])
    func reportedReset(exchangesEnds: Bool) throws {
        let bench = try ConnectionBench(.peer)
        bench.gate.gate.exchangesEnds = exchangesEnds
        _ = bench.gate.receive(bench.workload([.rst, .ack], 1001, acknowledging: 501))
        let expected: [UserSpaceStackReport] =
            exchangesEnds ? [.ended(UserSpaceStackConnectionID(number: 1), isClean: false)] : []
        #expect(bench.gate.unregistered(bench.flow).reports == expected)
    }

    @Test("a FIN that the host outside never sent becomes a reset")
    func falseEnd() throws {
        let bench = try open(.egress)
        let verdict = bench.gate.passes(
            bench.back([.fin, .ack], 501, acknowledging: 1001, data: [7]), isAtEnd: false)
        #expect(verdict == .replace(bench.back(.ack, 501, acknowledging: 1001, data: [7])))
        #expect(bench.gate.passes(bench.back(.ack, 502, acknowledging: 1001, data: [8])) == .drop)
        #expect(bench.gate.review(bench.flow, queues(received: 1)).isEmpty)
        _ = bench.gate.receive(bench.workload(.ack, 1001, acknowledging: 502))
        #expect(
            bench.gate.review(bench.flow, queues(received: 1)).frames.compactMap(\.tcp).map(\.flags) == [
                [.rst, .ack]
            ])
    }

    @Test("a peer's FIN passes only once the sidecar has announced it", arguments: [true, false])
    func announcedEnd(isEarly: Bool) throws {
        let bench = try open(.peer)
        if isEarly { #expect(bench.gate.finish(StackGateResetTests.ends).isEmpty) }
        #expect((bench.stack([.fin, .ack], 501, acknowledging: 1001) == .pass) == isEarly)
        guard !isEarly else { return }
        let end = try #require(bench.gate.finish(StackGateResetTests.ends).frames.first?.tcp)
        #expect(end.flags == [.fin, .ack] && end.sequence == 501)
    }

    @Test("a socket that the sidecar closes without a word is reset after five seconds")
    func unannouncedEnd() throws {
        let bench = try open(.peer)
        #expect(bench.stack([.fin, .ack], 501, acknowledging: 1001) != .pass)
        bench.gate.now = bench.gate.now + .milliseconds(4_999)
        #expect(bench.gate.review(bench.flow).isEmpty && !bench.gate.gate.isResetting(bench.flow))
        bench.gate.now = bench.gate.now + .milliseconds(1)
        let segments = (bench.gate.review(bench.flow) + bench.gate.review(bench.flow)).frames.compactMap(
            \.tcp)
        #expect(segments.map(\.flags) == [[.rst, .ack]])
    }

    @Test("a failed socket's bytes, and its FIN if it had one, precede the reset", arguments: [true, false])
    func failedSocket(hadEnd: Bool) throws {
        let bench = try open(.egress)
        let received: UInt64 = hadEnd ? 4 : 3
        bench.gate.broke(bench.flow)
        #expect(bench.gate.gate.hasSocketFailed(bench.flow))
        #expect(bench.gate.review(bench.flow, queues(unread: 3, received: received)).isEmpty)
        #expect(bench.gate.passes(bench.back(.ack, 501, acknowledging: 1001, data: [1, 2, 3])) == .pass)
        #expect(bench.gate.review(bench.flow, queues(received: received)).isEmpty)
        _ = bench.gate.receive(bench.workload(.ack, 1001, acknowledging: 504))
        let segments = bench.gate.review(bench.flow, queues(received: received)).frames.compactMap(\.tcp)
        #expect(segments.first?.sequence == 504 && segments.first?.flags == [hadEnd ? .fin : .rst, .ack])
        #expect(segments.last?.flags == [.rst, .ack])
    }

    @Test("an urgent mark is removed between workloads", arguments: ConnectionBench.Side.allCases)
    func urgent(_ side: ConnectionBench.Side) throws {
        let bench = try open(side)
        let effects = bench.gate.receive(
            bench.workload([.urgent, .ack], 1001, acknowledging: 501, data: [1]))
        let plain = bench.workload(.ack, 1001, acknowledging: 501, data: [1])
        #expect(effects == [side == .peer ? .inject(plain, bench.flow) : .input(bench.flow)])
    }
}
