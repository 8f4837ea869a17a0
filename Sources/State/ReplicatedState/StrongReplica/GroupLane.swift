// Large messages on their way to one other replica, piece by piece.
//
// Theory of operation
//
//   A session delivers in order, so a value of 30 MB would hold up the heartbeats behind it for its whole transfer. Messages that
//   fit no single part therefore go through a lane. Only a window of it is in flight until the receiver acknowledges; all other
//   messages overtake it. The window follows from how long the last pieces took, so that a heartbeat waits for a fifth of a
//   second even on a slow link. Messages that must keep their order also use the lane while it isn't empty.
//
//   Each piece carries its offset in the lane. Two sessions may lead to one replica, and pieces on one that breaks are lost
//   silently: then the receiver drops the message that lacks a part, and the core, which asks again for what isn't answered,
//   sends it again. No message is ever put together across a gap.

import Primitives

/// The sender's end.
struct GroupLane {
    private var messages: [[UInt8]] = []
    /// The bytes of the first message that are already sent.
    private var offset = 0
    /// Bytes that wait here.
    private(set) var waiting = 0
    /// The offset of the next piece, and the offset that the receiver has acknowledged.
    private var (sent, taken): (UInt64, UInt64) = (0, 0)
    private var movedAt = MonotonicTime(nanoseconds: 0)
    /// The bytes that may be in flight, and the piece that is timed to adjust that window.
    private var window = UInt64(Limits.groupPartBytes)
    private var mark: (position: UInt64, sentAt: MonotonicTime)?

    var isEmpty: Bool { messages.isEmpty }

    mutating func add(_ message: [UInt8], at now: MonotonicTime) {
        if messages.isEmpty { movedAt = now }
        messages.append(message)
        waiting += message.count
    }

    /// The receiver has all up to here.
    mutating func took(_ position: UInt64, at now: MonotonicTime) {
        guard position > taken, position <= sent else { return }
        taken = position
        movedAt = now
        guard let mark, mark.position <= position else { return }
        self.mark = nil
        if mark.sentAt + .milliseconds(50) > now {
            window = min(window * 2, UInt64(Limits.groupWindowBytes))
        } else if mark.sentAt + .milliseconds(200) < now {
            window = max(window / 2, UInt64(Limits.groupPartBytes))
        }
    }

    /// The next piece, where there is room for it.
    mutating func next(at now: MonotonicTime) -> [UInt8]? {
        guard let message = messages.first else { return nil }
        if sent - taken >= window {
            // Lost pieces are never acknowledged, so they time out.
            guard movedAt + Limits.groupLaneTimeout <= now else { return nil }
            taken = sent
            movedAt = now
            mark = nil
        }
        let end = min(message.count, offset + Limits.groupPartBytes)
        var piece: [UInt8] = [
            StrongReplica.Message.piece, (end < message.count ? 1 : 0) | (offset == 0 ? 2 : 0),
        ]
        piece.reserveCapacity(end - offset + 10)
        piece.appendBigEndian(sent)
        piece += message[offset..<end]
        sent += UInt64(end - offset)
        if mark == nil { mark = (sent, now) }
        waiting -= end - offset
        if end == message.count {
            messages.removeFirst()
            offset = 0
        } else {
            offset = end
        }
        return piece
    }
}

/// The receiver's end.
struct GroupArrival {
    /// The bytes of an incomplete message.
    private var bytes: [UInt8] = []
    private var next: UInt64 = 0
    private var told: UInt64 = 0
    /// The current message's beginning, or another piece of it, never arrived.
    private var isTorn = true

    enum Outcome {
        case incomplete
        case complete([UInt8])
        /// A message is longer than any may be.
        case endless
    }

    mutating func take(_ piece: [UInt8]) -> Outcome {
        guard piece.count >= 10 else { return .incomplete }
        let position = piece[2..<10].reduce(0) { $0 << 8 | UInt64($1) }
        if piece[1] & 2 != 0 {
            bytes = []
            isTorn = false
        } else if position != next {
            isTorn = true
        }
        next = position &+ UInt64(piece.count - 10)
        if isTorn {
            bytes = []
        } else {
            bytes += piece[10...]
        }
        guard bytes.count <= Limits.raftMessageBytesMaximum else {
            bytes = []
            isTorn = true
            return .endless
        }
        guard piece[1] & 1 == 0, !isTorn else { return .incomplete }
        isTorn = true
        var message: [UInt8] = []
        swap(&message, &bytes)
        return .complete(message)
    }

    /// The acknowledgement to send now: the position up to which all pieces were taken.
    mutating func acknowledgement() -> [UInt8]? {
        guard next != told else { return nil }
        told = next
        var answer = [StrongReplica.Message.taken]
        answer.appendBigEndian(next)
        return answer
    }
}

extension Limits {
    /// The most bytes of large messages in flight to one replica.
    static let groupWindowBytes = 1 << 20
    /// Pieces that are unacknowledged after this time were lost with a broken session.
    static let groupLaneTimeout = MonotonicTime.Duration.seconds(10)
}
