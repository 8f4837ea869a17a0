import Identity
import Primitives

/// A stream of a session, as one end sees it: permit, credit in both directions, and what has ended.
///
/// A class, since the session looks one up for each frame and changes several of its fields.
final class SessionStream {
    let id: StreamID
    let isDatagram: Bool
    /// Nil until the flow is allowed; nothing moves without it.
    var permit: FlowPermit?
    var sendCredit = Limits.streamWindowInitialBytes
    var window = ReceiveWindow()
    var hasSentEnd = false
    var hasReceivedEnd = false
    /// Payload that came before the stream was attached.
    var held: HeldPayload?

    init(id: StreamID, isDatagram: Bool, permit: FlowPermit?) {
        self.id = id
        self.isDatagram = isDatagram
        self.permit = permit
    }

    var hasEnded: Bool { hasSentEnd && hasReceivedEnd }
}

/// The payload of a stream that the peer opened and nobody has allowed yet. It goes nowhere before.
package struct HeldPayload {
    package var bytes: [UInt8] = []
    package var datagrams: [[UInt8]] = []
    package var hasEnded = false

    package var byteCount: Int { datagrams.reduce(bytes.count) { $0 + $1.count } }
}

/// How much the peer may send on a stream, and when to let it send more.
///
/// Theory of operation
///
///   At every moment the window is what the peer may still send, plus what it has sent and the workload
///   hasn't taken. Credit goes back when half a window has been taken, so that a steady reader never
///   makes its peer wait. A reader that takes a whole window within two round trips is held back by the
///   window, and not by itself: the window doubles. So a path with a long round trip comes to its full
///   speed, as TCP's slow start does, and a slow reader never holds more than it began with.
///
///   The round trip is the shortest that was measured. One measured under load contains the queues that
///   the window itself fills, and windows that grow by it fill longer queues, in which the requests beside
///   a bulk stream wait.
///
///   On a short path the processes wait longer for a processor than the bytes travel, and a small window
///   leaves them idle in turns. So a stream that has its session to itself may borrow enough for that delay.
///   It also gets four round trips for a window: where packets are lost, all bytes behind one wait a round trip for it.
///   Beside other streams a window is at most what the round trip can need, and a larger one shrinks by
///   returning less credit.
struct ReceiveWindow {
    private static let schedulingDelay = MonotonicTime.Duration.milliseconds(2)

    /// Two round trips at a gigabyte a second.
    private static func sharedMaximum(for roundTrip: MonotonicTime.Duration) -> Int {
        let bytes = 2 * min(Int(clamping: roundTrip.nanoseconds), Limits.streamWindowMaximumBytes / 2)
        return max(bytes, Limits.streamWindowInitialBytes)
    }

    private(set) var byteCount = Limits.streamWindowInitialBytes
    /// Bytes that the peer may still send.
    private(set) var credit = Limits.streamWindowInitialBytes
    /// Taken by the workload, and not returned as credit yet.
    private var taken = 0
    /// Taken since the epoch began.
    private var takenInEpoch = 0
    private var epochStart = MonotonicTime(nanoseconds: 0)

    /// Bytes that have arrived and that the workload hasn't taken.
    var waitingByteCount: Int { byteCount - credit - taken }

    /// By how much it has grown.
    var growth: Int { byteCount - Limits.streamWindowInitialBytes }

    /// False where the peer sent more than it may.
    mutating func receive(_ count: Int, at now: MonotonicTime) -> Bool {
        guard count <= credit else { return false }
        if epochStart.nanoseconds == 0 { epochStart = now }
        credit -= count
        return true
    }

    /// The workload took `count` bytes.
    ///
    /// - Parameters:
    ///   - roundTrip: the shortest; without it the window keeps its size.
    ///   - growthRoom: by how much the windows of the session may still grow.
    ///   - isAlone: no other stream of the session is receiving.
    /// - Returns: the credit to return now, 0 for none yet.
    mutating func take(
        _ count: Int, at now: MonotonicTime, roundTrip: MonotonicTime.Duration?, growthRoom: Int,
        isAlone: Bool = false
    ) -> Int {
        taken += max(0, min(count, waitingByteCount))
        guard taken >= byteCount / 2 else { return 0 }
        takenInEpoch += taken
        var grant = taken
        taken = 0
        let former = byteCount
        let maximum = isAlone ? Limits.streamWindowMaximumBytes : roundTrip.map(Self.sharedMaximum) ?? former
        if byteCount > maximum { byteCount = max(maximum, byteCount - grant) }
        if takenInEpoch >= byteCount {
            let added = max(0, min(byteCount, maximum - byteCount))
            if let roundTrip, added <= growthRoom {
                let epoch = now - epochStart
                if epoch <= (isAlone ? max(roundTrip * 4, Self.schedulingDelay) : roundTrip * 2) {
                    byteCount += added
                }
            }
            takenInEpoch = 0
            epochStart = now
        }
        grant += byteCount - former
        credit += grant
        return grant
    }
}

/// Tells whether one stream has a session's incoming traffic to itself.
struct StreamArrivals {
    private static let quiet = MonotonicTime.Duration.milliseconds(100)

    private var last: StreamID?
    private var since = MonotonicTime(nanoseconds: 0)

    mutating func note(_ id: StreamID, at now: MonotonicTime) {
        if id != last {
            last = id
            since = now
        }
    }

    func isAlone(_ id: StreamID, at now: MonotonicTime) -> Bool {
        id == last && now - since >= StreamArrivals.quiet
    }
}
