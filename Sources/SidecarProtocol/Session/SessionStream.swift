import Identity
import Primitives

/// The state of a stream at one end: its authorization, its flow-control credit in both directions, and which directions are closed.
///
/// This type is a class, because the session looks up a stream for each frame and changes several of the stream's fields.
final class SessionStream {
    let id: StreamID
    let isDatagram: Bool
    /// The flow's authorization, or nil until the flow is allowed. No data moves without it.
    var permit: FlowPermit?
    var sendCredit = Limits.streamWindowInitialBytes
    var window = ReceiveWindow()
    var hasSentEnd = false
    var hasReceivedEnd = false
    /// Payload that arrived before the flow was authorized.
    var held: DataAwaitingAuthorization?

    init(id: StreamID, isDatagram: Bool, permit: FlowPermit?) {
        self.id = id
        self.isDatagram = isDatagram
        self.permit = permit
    }

    var hasEnded: Bool { hasSentEnd && hasReceivedEnd }
}

/// The data of a stream that the peer has opened and that isn't authorized yet. It is buffered until then.
package struct DataAwaitingAuthorization {
    package var bytes: [UInt8] = []
    package var datagrams: [[UInt8]] = []
    package var hasEnded = false

    package var byteCount: Int { datagrams.reduce(bytes.count) { $0 + $1.count } }
}

/// A stream's flow-control window: how much the peer may send, and when to grant it more credit.
///
/// Theory of operation
///
///   The window is the bytes that the peer may still send, plus the received bytes that the workload hasn't consumed. Credit is
///   returned once half a window has been consumed, so that the peer can keep sending while the credit travels. If a reader
///   consumes a whole window within two round trips, the window is the bottleneck, and is doubled. A path with a long round trip
///   thus reaches full speed, as in TCP slow start, and a slow reader's window never grows.
///
///   The shortest measured round trip is used. A round trip measured under load includes time in queues that the window itself
///   fills. Growing the window to match would lengthen those queues, and delay requests that run beside a bulk stream.
///
///   On a short path, scheduling delay exceeds network delay, and with a small window the processes take turns being idle. So the
///   window of a session's only active stream may grow enough to cover the scheduling delay. Such a stream also gets four round
///   trips per window, because a lost packet delays all later bytes by a round trip. While other streams are active, a window is
///   capped at the size that the round trip can require. A window above the cap shrinks by returning less credit.
struct ReceiveWindow {
    private static let schedulingDelay = MonotonicTime.Duration.milliseconds(2)

    /// Returns the maximum window while other streams are active: two round trips' worth of data at one gigabyte per second.
    private static func maximumSharedWindowBytes(roundTrip: MonotonicTime.Duration) -> Int {
        let bytes = 2 * min(Int(clamping: roundTrip.nanoseconds), Limits.streamWindowMaximumBytes / 2)
        return max(bytes, Limits.streamWindowInitialBytes)
    }

    private(set) var byteCount = Limits.streamWindowInitialBytes
    /// Bytes that the peer may still send.
    private(set) var credit = Limits.streamWindowInitialBytes
    /// The number of bytes that the workload has consumed and that haven't been returned as credit yet.
    private var taken = 0
    /// The number of bytes consumed since `epochStart`, the start of the current measurement period.
    private var takenInEpoch = 0
    private var epochStart = MonotonicTime(nanoseconds: 0)

    /// The number of received bytes that the workload hasn't consumed yet.
    var waitingByteCount: Int { byteCount - credit - taken }

    /// The number of bytes by which the window exceeds its initial size.
    var growth: Int { byteCount - Limits.streamWindowInitialBytes }

    /// Deducts received bytes from the peer's credit. Returns false if the peer has exceeded it.
    mutating func deductCredit(_ count: Int, at now: MonotonicTime) -> Bool {
        guard count <= credit else { return false }
        if epochStart.nanoseconds == 0 { epochStart = now }
        credit -= count
        return true
    }

    /// Records that the workload has consumed `count` bytes, and resizes the window if needed.
    ///
    /// - Parameters:
    ///   - roundTrip: the shortest measured round trip. Without one, the window keeps its size.
    ///   - growthRoom: the number of bytes by which the session's windows may still grow.
    ///   - isAlone: whether no other stream of the session is receiving.
    /// - Returns: the credit to grant the peer now, or 0 if none is due.
    mutating func consumeAndGrantCredit(
        _ count: Int, at now: MonotonicTime, roundTrip: MonotonicTime.Duration?, growthRoom: Int,
        isAlone: Bool = false
    ) -> Int {
        taken += max(0, min(count, waitingByteCount))
        guard taken >= byteCount / 2 else { return 0 }
        takenInEpoch += taken
        var grant = taken
        taken = 0
        let former = byteCount
        let maximum =
            isAlone ? Limits.streamWindowMaximumBytes : roundTrip.map(Self.maximumSharedWindowBytes) ?? former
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

/// Tracks which stream last received data, to tell whether that stream has been the session's only active one for 100 ms.
struct StreamActivityTracker {
    private static let quiet = MonotonicTime.Duration.milliseconds(100)

    private var last: StreamID?
    private var since = MonotonicTime(nanoseconds: 0)

    mutating func recordArrival(_ id: StreamID, at now: MonotonicTime) {
        if id != last {
            last = id
            since = now
        }
    }

    func isOnlyActiveStream(_ id: StreamID, at now: MonotonicTime) -> Bool {
        id == last && now - since >= StreamActivityTracker.quiet
    }
}
