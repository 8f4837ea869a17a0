import Primitives
import SystemIO
import Testing

@Suite struct FramedStreamTests {
    private let pair: ConnectedPair
    private var stream: FramedStream { FramedStream(descriptor: pair.near) }

    init() throws { pair = try ConnectedPair() }

    @Test("frames are read one at a time, up to the limit and not past it")
    func frames() throws {
        for body: [UInt8] in [[], [1, 2], [1, 2, 3]] { try FramedStream(descriptor: pair.far).write(body) }
        #expect(try stream.read(atMost: 2) == [])
        #expect(Poll.hasInput(pair.near))
        #expect(try stream.read(atMost: 2, milliseconds: 60_000) == [1, 2])
        let failure = #expect(throws: FramedStream.Failure.self) { try stream.read(atMost: 2) }
        let refused: Int? = if case .tooLong(let frame)? = failure { frame.byteCount } else { nil }
        #expect(refused == 3)
    }

    @Test("an end between frames differs from an end inside one", arguments: 0..<6)
    func ends(byteCount: Int) {
        pair.feed(LengthPrefix.frame([1, 2]).prefix(byteCount))
        pair.hangUp()
        #expect(throws: byteCount == 0 ? FramedStream.Failure.closed : .truncated) {
            try stream.read(atMost: 2)
        }
        #expect(throws: FramedStream.Failure.closed) { try stream.write([]) }
    }

    @Test("a silent peer ends a read at its deadline, and both directions at the socket's timeout")
    func timeouts() {
        pair.feed([0, 0, 0, 2, 1])
        #expect(throws: FramedStream.Failure.timedOut) { try stream.read(atMost: 2, milliseconds: 10) }
        Socket.setTimeouts(milliseconds: 10, on: pair.near)
        #expect(throws: FramedStream.Failure.timedOut) { try stream.readUnframed(9) }
        #expect(throws: FramedStream.Failure.timedOut) {
            try stream.write([UInt8](repeating: 0, count: 16 << 20))
        }
    }

    @Test("a peer that is reported dead three times ends the wait before the timeout")
    func deadPeer() {
        var questions = 0
        var stream = stream
        stream.setTimeout(seconds: 60)
        stream.isPeerAlive = {
            questions += 1
            return false
        }
        #expect(throws: FramedStream.Failure.timedOut) { try stream.read(atMost: 2) }
        #expect(questions == 3)
    }
}
