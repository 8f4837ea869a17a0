// Deadlines of a session, and the round trip.

import Identity
import Primitives

struct SessionClocks {
    private let isInitiator: Bool
    /// The handshake, first or repeated, must be over by then.
    private(set) var handshakeDeadline: MonotonicTime?
    private(set) var rekeyDue: MonotonicTime?
    private(set) var lastHeard: MonotonicTime
    private(set) var pingDue: MonotonicTime?
    /// The ping that waits for its answer.
    private var pinged: (number: UInt64, at: MonotonicTime)?
    private var pingCount: UInt64 = 0
    /// Whether a HEAD was sent since a ping was last due.
    var hasSentHead = false
    private var sparedPings = 0
    private(set) var roundTrip: MonotonicTime.Duration?
    /// The shortest round trip under these keys and the former ones: the path's time when nothing waits in its queues.
    private(set) var shortestRoundTrip: MonotonicTime.Duration?
    private var shortestSinceRekey: MonotonicTime.Duration?

    init(start: MonotonicTime, isInitiator: Bool) {
        self.isInitiator = isInitiator
        lastHeard = start
        handshakeDeadline = start + Limits.handshakeTimeout
    }

    mutating func established(at now: MonotonicTime) {
        lastHeard = now
        rekeyed(at: now)
    }

    /// Either side has begun a rekey.
    mutating func rekeyBegan(at now: MonotonicTime) {
        handshakeDeadline = now + Limits.silenceTimeout
        rekeyDue = nil
    }

    /// The responder waits a little longer, so that the two don't begin together.
    mutating func rekeyed(at now: MonotonicTime) {
        // A path may change, so measurements expire.
        shortestRoundTrip = shortestSinceRekey ?? shortestRoundTrip
        shortestSinceRekey = nil
        handshakeDeadline = nil
        rekeyDue = now + Limits.rekeyInterval + (isInitiator ? .seconds(0) : .seconds(60))
    }

    mutating func heard(at now: MonotonicTime) { lastHeard = now }

    mutating func nextPing(at now: MonotonicTime) -> UInt64 {
        pingDue = now + Limits.pingDuration
        (hasSentHead, sparedPings) = (false, 0)
        pingCount &+= 1
        if pinged == nil { pinged = (pingCount, now) }
        return pingCount
    }

    /// HEADs show both ends that an idle session lives, so only each fourth ping is sent, for the round trip.
    mutating func sparesPing(at now: MonotonicTime) -> Bool {
        guard hasSentHead, pinged == nil, now - lastHeard < Limits.pingDuration, sparedPings < 3 else {
            return false
        }
        pingDue = now + Limits.pingDuration
        hasSentHead = false
        sparedPings += 1
        return true
    }

    /// A round trip in this range may be mostly a wait for a processor, while one of the two programs starts.
    private static let doubtfulNanoseconds: Range<UInt64> = 150_000..<10_000_000
    private static let firstPingsMaximum: UInt64 = 8

    /// - Returns: whether to measure again at once. The first ping waited for the peer's share of the handshake.
    mutating func answered(_ number: UInt64, at now: MonotonicTime) -> Bool {
        guard let ping = pinged, ping.number == number else { return false }
        pinged = nil
        let duration = now - ping.at
        roundTrip = duration
        let shortest = min(shortestRoundTrip ?? duration, duration)
        shortestRoundTrip = shortest
        shortestSinceRekey = min(shortestSinceRekey ?? duration, duration)
        return number == 1
            || number < Self.firstPingsMaximum && Self.doubtfulNanoseconds.contains(shortest.nanoseconds)
    }

    var next: MonotonicTime? {
        var next = handshakeDeadline
        for deadline in [rekeyDue, pingDue] {
            if let deadline { next = min(next ?? deadline, deadline) }
        }
        return next
    }
}

extension Session {
    /// When `passTime` wants to be called next.
    package var nextDeadline: MonotonicTime? { isKeyWorn ? clocks.lastHeard : clocks.next }

    /// Whether the current keys have reached their usage limit, and no rekey is under way.
    private var isKeyWorn: Bool {
        guard case .idle = rekey, nextSend == nil, nextReceive == nil else { return false }
        let records = rekeyRecordsMaximum
        let blocks = rekeyBlocksMaximum
        return transport?.send.hasMet(records: records, aesBlocks: blocks) == true
            || transport?.receive.hasMet(records: records, aesBlocks: blocks) == true
    }

    /// Does what is due. Throws where the peer was given its time and didn't use it.
    package func passTime(at now: Now) throws(SessionError) {
        let time = now.monotonic
        if let deadline = clocks.handshakeDeadline, deadline <= time {
            phase = .failed
            throw .handshakeTimeout
        }
        guard isEstablished else { return }
        guard time - clocks.lastHeard < Limits.silenceTimeout else {
            phase = .failed
            throw .silence
        }
        if let due = clocks.pingDue, due <= time, !(streams.isEmpty && clocks.sparesPing(at: time)) {
            appendPing(at: time)
        }
        if let due = clocks.rekeyDue, due <= time { beginRekey(at: time) }
        if isKeyWorn { beginRekey(at: time) }
    }

    /// Asks the peer for an answer with the same number, `SessionEvent.answered`. Nil before the session
    /// is established.
    ///
    /// - Parameter isLarge: 4 kB of further pings go ahead, whose answers fill packets on the way back, too. Release 0.1.0
    ///   refuses one long ping.
    package func ping(at now: MonotonicTime, isLarge: Bool = false) -> UInt64? {
        guard isEstablished else { return nil }
        // No measurement has the number 0.
        let filler = [UInt8](repeating: 0, count: 8)
        for _ in 0..<(isLarge ? 4_096 / (FrameHeader.byteCount + filler.count) : 0) {
            pending.append(.ping, StreamID(number: 0), filler)
        }
        return appendPing(at: now)
    }

    @discardableResult
    func appendPing(at now: MonotonicTime) -> UInt64 {
        let number = clocks.nextPing(at: now)
        withUnsafeBytes(of: number.bigEndian) { pending.append(.ping, StreamID(number: 0), $0) }
        return number
    }

    /// The answer has the eight bytes that every version knows.
    func readPing(_ body: UnsafeRawBufferPointer) throws(SessionError) {
        guard body.count >= 8 else { throw .malformedFrame(type: FrameType.ping.rawValue) }
        pending.append(.pong, StreamID(number: 0), body.slice(0..<8))
    }

    func readPong(
        _ body: UnsafeRawBufferPointer, at now: MonotonicTime
    ) throws(SessionError) -> SessionEvent {
        guard body.count >= 8 else { throw .malformedFrame(type: FrameType.pong.rawValue) }
        let number = body.bigEndian(at: 0, as: UInt64.self)
        if clocks.answered(number, at: now) { appendPing(at: now) }
        return .answered(ping: number)
    }
}
