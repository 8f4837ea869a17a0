// A session's timers and round-trip measurements.

import Identity
import Primitives

struct SessionTimers {
    private let isInitiator: Bool
    /// The time by which the current handshake or rekey must finish.
    private(set) var handshakeDeadline: MonotonicTime?
    private(set) var rekeyDue: MonotonicTime?
    private(set) var lastHeard: MonotonicTime
    private(set) var pingDue: MonotonicTime?
    /// The number and send time of the unanswered ping that is being timed.
    private var pinged: (number: UInt64, at: MonotonicTime)?
    private var pingCount: UInt64 = 0
    /// Whether this side has sent a HEAD frame (a report of its policy version) since the last time that a ping was due.
    var hasSentHead = false
    private var sparedPings = 0
    private(set) var roundTrip: MonotonicTime.Duration?
    /// The shortest round trip measured in the current and the previous rekey period. It estimates the path's latency without queueing.
    private(set) var shortestRoundTrip: MonotonicTime.Duration?
    private var shortestSinceRekey: MonotonicTime.Duration?

    init(start: MonotonicTime, isInitiator: Bool) {
        self.isInitiator = isInitiator
        lastHeard = start
        handshakeDeadline = start + Limits.handshakeTimeout
    }

    mutating func recordEstablished(at now: MonotonicTime) {
        lastHeard = now
        recordRekeyFinished(at: now)
    }

    /// Starts the rekey timeout after either side has begun a rekey.
    mutating func recordRekeyStart(at now: MonotonicTime) {
        handshakeDeadline = now + Limits.silenceTimeout
        rekeyDue = nil
    }

    /// Schedules the next rekey. The responder waits 60 seconds longer, so that the two sides don't start simultaneously.
    mutating func recordRekeyFinished(at now: MonotonicTime) {
        // Forget the round-trip times from before the previous rekey, because the network path may have changed.
        shortestRoundTrip = shortestSinceRekey ?? shortestRoundTrip
        shortestSinceRekey = nil
        handshakeDeadline = nil
        rekeyDue = now + Limits.rekeyInterval + (isInitiator ? .seconds(0) : .seconds(60))
    }

    mutating func recordActivity(at now: MonotonicTime) { lastHeard = now }

    mutating func registerOutgoingPing(at now: MonotonicTime) -> UInt64 {
        pingDue = now + Limits.pingDuration
        (hasSentHead, sparedPings) = (false, 0)
        pingCount &+= 1
        if pinged == nil { pinged = (pingCount, now) }
        return pingCount
    }

    /// Returns true, and schedules the next ping, if the due ping can be skipped. Periodic reports of the policy version (HEAD
    /// frames) already keep an idle session alive. Every fourth ping is still sent, to measure the round trip.
    mutating func postponePingIfRedundant(at now: MonotonicTime) -> Bool {
        guard hasSentHead, pinged == nil, now - lastHeard < Limits.pingDuration, sparedPings < 3 else {
            return false
        }
        pingDue = now + Limits.pingDuration
        hasSentHead = false
        sparedPings += 1
        return true
    }

    /// A new session measures its round-trip time again if the shortest result so far is in this range. Such a result may mostly
    /// be scheduling delay while a program at either end starts.
    private static let doubtfulNanoseconds: Range<UInt64> = 150_000..<10_000_000
    private static let firstPingsMaximum: UInt64 = 8

    /// Records the answer to a ping, and returns whether to measure again immediately. The first ping is always repeated, because
    /// it also waited for the peer's handshake processing.
    mutating func recordPongAndCheckIfRemeasuring(_ number: UInt64, at now: MonotonicTime) -> Bool {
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

    var earliestDeadline: MonotonicTime? {
        var next = handshakeDeadline
        for deadline in [rekeyDue, pingDue] {
            if let deadline { next = min(next ?? deadline, deadline) }
        }
        return next
    }
}

extension Session {
    /// The time at which `handleTimers` must next be called.
    package var nextDeadline: MonotonicTime? {
        hasReachedKeyLimit ? clocks.lastHeard : clocks.earliestDeadline
    }

    /// Whether the current keys have reached their usage limit, and no rekey is under way.
    private var hasReachedKeyLimit: Bool {
        guard case .idle = rekey, nextSend == nil, nextReceive == nil else { return false }
        let records = rekeyRecordsMaximum
        let blocks = rekeyBlocksMaximum
        return transport?.send.hasReachedLimit(records: records, aesBlocks: blocks) == true
            || transport?.receive.hasReachedLimit(records: records, aesBlocks: blocks) == true
    }

    /// Sends any due ping and starts any due rekey. Throws if the handshake has timed out or the peer has been silent for too long.
    package func handleTimers(at now: Now) throws(SessionError) {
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
        if let due = clocks.pingDue, due <= time,
            !(streams.isEmpty && clocks.postponePingIfRedundant(at: time))
        {
            queueTimedPing(at: time)
        }
        if let due = clocks.rekeyDue, due <= time { beginRekey(at: time) }
        if hasReachedKeyLimit { beginRekey(at: time) }
    }

    /// Queues a ping and returns its number, which `SessionEvent.answered` later reports. Returns nil if the session isn't established.
    ///
    /// - Parameter isLarge: whether to send 4 kB of filler pings first, so that packets are full in both directions. A single
    ///   long ping isn't used, because release 0.1.0 rejects it.
    package func ping(at now: MonotonicTime, isLarge: Bool = false) -> UInt64? {
        guard isEstablished else { return nil }
        // The filler pings have the number 0, which no measurement uses.
        let filler = [UInt8](repeating: 0, count: 8)
        for _ in 0..<(isLarge ? 4_096 / (FrameHeader.byteCount + filler.count) : 0) {
            pending.append(.ping, StreamID(number: 0), filler)
        }
        return queueTimedPing(at: now)
    }

    @discardableResult
    func queueTimedPing(at now: MonotonicTime) -> UInt64 {
        let number = clocks.registerOutgoingPing(at: now)
        withUnsafeBytes(of: number.bigEndian) { pending.append(.ping, StreamID(number: 0), $0) }
        return number
    }

    /// Answers a ping by echoing its first eight bytes, which all versions understand.
    func readPing(_ body: UnsafeRawBufferPointer) throws(SessionError) {
        guard body.count >= 8 else { throw .malformedFrame(type: FrameType.ping.rawValue) }
        pending.append(.pong, StreamID(number: 0), body.slice(0..<8))
    }

    func readPong(
        _ body: UnsafeRawBufferPointer, at now: MonotonicTime
    ) throws(SessionError) -> SessionEvent {
        guard body.count >= 8 else { throw .malformedFrame(type: FrameType.pong.rawValue) }
        let number = body.bigEndian(at: 0, as: UInt64.self)
        if clocks.recordPongAndCheckIfRemeasuring(number, at: now) { queueTimedPing(at: now) }
        return .answered(ping: number)
    }
}
