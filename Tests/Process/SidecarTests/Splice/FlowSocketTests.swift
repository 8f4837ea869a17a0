import Glibc
import Identity
import NIOCore
import NIOPosix
import Primitives
import SidecarProtocol
import Testing
import Transport

@testable import Sidecar

@Suite("A workload's connection on a stream")
struct FlowSocketTests {
    @Test("bytes pass in both directions, and both ends in order finish the flow")
    func passing() async throws {
        try await withSplice { splice in
            await splice.join()
            splice.workload.send("hello")
            #expect(await splice.eventually { $0.link.sent == Array("hello".utf8) })
            await splice.run { $0.receive("world") }
            #expect(splice.workload.receive(5) == "world")
            splice.workload.shutDownOutput()
            #expect(await splice.eventually { $0.link.isFinished })
            await splice.run { $0.receive("more") }
            #expect(splice.workload.receive(4) == "more")
            await splice.run { $0.flow.receiveEndOfStream() }
            #expect(splice.workload.receive(1) == "")
            #expect(await splice.eventually { $0.ended == .finished })
        }
    }

    @Test("the workload's end comes through after the peer's, too")
    func peerEndsFirst() async throws {
        try await withSplice { splice in
            await splice.join()
            await splice.run { $0.flow.receiveEndOfStream() }
            #expect(splice.workload.receive(1) == "")
            splice.workload.send("late")
            #expect(await splice.eventually { $0.link.sent == Array("late".utf8) })
            splice.workload.shutDownOutput()
            #expect(await splice.eventually { $0.link.isFinished && $0.ended == .finished })
            #expect(await splice.eventually { $0.link.resetReason == nil })
        }
    }

    @Test("a workload's reset resets the stream")
    func workloadResets() async throws {
        try await withSplice { splice in
            await splice.join()
            splice.workload.abort()
            #expect(await splice.eventually { $0.link.resetReason == .workloadReset })
            #expect(await splice.eventually { $0.ended == .workloadReset })
        }
    }

    @Test("a workload's reset after the peer's end is no orderly end")
    func workloadResetsAfterPeerEnded() async throws {
        try await withSplice { splice in
            await splice.join()
            await splice.run { $0.flow.receiveEndOfStream() }
            #expect(splice.workload.receive(1) == "")
            splice.workload.abort()
            #expect(await splice.eventually { $0.ended == .workloadReset && !$0.link.isFinished })
        }
    }

    @Test("a peer's reset, and a cut, reset the workload's socket", arguments: [true, false])
    func resets(isCut: Bool) async throws {
        try await withSplice { splice in
            await splice.join()
            await splice.run { isCut ? $0.flow.cut(reason: .policy) : $0.flow.receiveReset(.policy) }
            #expect(splice.workload.receiveError() == ECONNRESET)
            #expect(await splice.eventually { $0.ended == (isCut ? nil : .policy) })
        }
    }

    @Test("nothing is read before the flow has a stream, and nothing of it is lost")
    func waiting() async throws {
        try await withSplice { splice in
            splice.workload.send("early")
            splice.workload.shutDownOutput()
            #expect(await splice.run { $0.ended == nil && $0.link.sent.isEmpty })
            await splice.join()
            #expect(await splice.eventually { $0.link.sent == Array("early".utf8) && $0.link.isFinished })
        }
    }

    @Test("a workload that resets its connection without a byte, before the flow has a stream, ends it")
    func resetWhileWaiting() async throws {
        try await withSplice { splice in
            splice.workload.abort()
            #expect(await splice.eventually { $0.ended == .workloadReset })
        }
    }

    @Test("the bytes before a workload's reset wait for the stream, and precede the reset")
    func bytesBeforeReset() async throws {
        try await withSplice { splice in
            splice.workload.send("early")
            splice.workload.abort()
            await splice.join()
            #expect(await splice.eventually { $0.ended == .workloadReset })
            #expect(await splice.run { $0.link.sent == Array("early".utf8) && !$0.link.isFinished })
        }
    }

    @Test("a reset that a write has found is no end of the stream, and the answer before it is passed on")
    func resetFoundByWrite() async throws {
        try await withSplice { splice in
            await splice.run { [workload = splice.workload] in
                $0.flow.attachToStream($0.link, StreamID(number: 1))
                workload.send("no")
                workload.abort()
                $0.receive("request")
            }
            #expect(await splice.eventually { $0.ended == .workloadReset })
            #expect(await splice.run { $0.link.sent == Array("no".utf8) && !$0.link.isFinished })
        }
    }

    @Test(
        "the peer's bytes precede its reset, but not a cut", arguments: [CloseReason.workloadReset, .policy])
    func peerBytesBeforeReset(_ reason: CloseReason) async throws {
        try await withSplice { splice in
            await splice.join()
            await splice.run {
                $0.flow.receive(ByteBuffer(string: "full"))
                $0.flow.receiveReset(reason)
            }
            if reason == .workloadReset { #expect(splice.workload.receive(4) == "full") }
            #expect(splice.workload.receiveError() == ECONNRESET)
        }
    }

    @Test("a stream whose end has arrived is delivered after its session is gone")
    func outlivesSession() async throws {
        try await withSplice { splice in
            await splice.join()
            await splice.run {
                $0.receive(String(repeating: "z", count: 16 << 20))
                $0.flow.receiveEndOfStream()
                $0.flow.receiveReset(.sessionLost)
            }
            #expect(splice.workload.receiveAll().count == 16 << 20)
            #expect(splice.workload.receiveError() == 0)
        }
    }

    @Test(
        "an exited program's flow is finished only for a peer that delivers it alone",
        arguments: [true, false])
    func finishedAlone(peerFinishes: Bool) async throws {
        try await withSplice { splice in
            await splice.run { ($0.link.finishesStreams, $0.link.isAccepted) = (peerFinishes, false) }
            await splice.join()
            splice.workload.send("last")
            splice.workload.close()
            #expect(await splice.eventually { $0.link.isFinished })
            #expect(
                await splice.run { !$0.flow.closeIfFullyDelivered() && $0.flow.undeliveredByteCount == 4 })
            await splice.run { $0.link.isAccepted = true }
            #expect(await splice.run { $0.flow.closeIfFullyDelivered() } == peerFinishes)
            #expect(await splice.run { $0.link.resetReason } == (peerFinishes ? .finished : nil))
        }
    }

    @Test("a full link stops the workload, and a ready one lets it go on")
    func backPressureFromLink() async throws {
        try await withSplice { splice in
            await splice.run { $0.link.room = 1 << 20 }
            await splice.join()
            let total = 24 << 20
            let sender = splice.workload.sendInBackground(byteCount: total)
            #expect(await splice.eventually { $0.link.sent.count >= 1 << 20 })
            let stopped = await splice.run { $0.link.sent.count }
            #expect(stopped < 2 << 20)
            await splice.run {
                $0.link.room = .max
                $0.flow.streamDidBecomeWritable()
            }
            #expect(await splice.eventually { $0.link.sent.count == total })
            sender.wait()
        }
    }

    @Test("a flow isn't over while the link keeps bytes of it")
    func endWithFullLink() async throws {
        try await withSplice { splice in
            await splice.run { $0.link.room = 1 }
            await splice.join()
            await splice.run { $0.flow.receiveEndOfStream() }
            #expect(splice.workload.receive(1) == "")
            splice.workload.send("last")
            splice.workload.shutDownOutput()
            #expect(await splice.eventually { $0.link.sent == Array("last".utf8) })
            #expect(await splice.run { $0.ended == nil && !$0.link.isFinished })
            await splice.run { $0.flow.streamDidBecomeWritable() }
            #expect(await splice.eventually { $0.link.isFinished && $0.ended == .finished })
        }
    }

    @Test("the peer gets credit only for what the workload's socket took")
    func backPressureFromWorkload() async throws {
        try await withSplice { splice in
            await splice.join()
            let block = String(repeating: "x", count: 1 << 20)
            for _ in 0..<16 { await splice.run { $0.receive(block) } }
            let credit = await splice.run { $0.link.consumedByteCount }
            #expect(credit < 16 << 20)
            await splice.run { $0.flow.receiveEndOfStream() }
            #expect(splice.workload.receiveAll().count == 16 << 20)
            #expect(await splice.eventually { $0.link.consumedByteCount == 16 << 20 })
        }
    }

    @Test("both ends at once, with bytes on the way, lose none of them")
    func simultaneousEnds() async throws {
        try await withSplice { splice in
            await splice.join()
            let block = String(repeating: "y", count: 8 << 20)
            await splice.run {
                $0.receive(block)
                $0.flow.receiveEndOfStream()
            }
            splice.workload.send("bye")
            splice.workload.shutDownOutput()
            #expect(await splice.eventually { $0.link.isFinished })
            #expect(splice.workload.receiveAll().count == 8 << 20)
            #expect(await splice.eventually { $0.ended == .finished })
            #expect(await splice.run { $0.link.sent } == Array("bye".utf8))
        }
    }

    private func withSplice(_ body: (SpliceFixture) async throws -> Void) async throws {
        let splice = try await SpliceFixture()
        try await body(splice)
        await splice.end()
    }
}
