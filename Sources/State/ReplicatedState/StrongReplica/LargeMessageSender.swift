// Sends large messages to another replica in pieces, with flow control.
//
// Theory of operation
//
//   A session delivers in order, so a value of 30 MB would delay the heartbeats behind it for its whole transfer. Messages that
//   are larger than half a piece therefore go through a separate queue, the lane. Only a window of the lane's bytes may be in
//   flight without an acknowledgement. All other messages overtake the lane. The window adapts to how long recent pieces took, so
//   that a heartbeat waits about a fifth of a second even on a slow link. Messages that must stay in order also use the lane
//   while the lane isn't empty.
//
//   Each piece carries its offset in the lane. Two sessions may lead to one replica, and if a session breaks, its pieces are lost
//   silently. The receiver then drops the incomplete message. Raft retries unanswered messages, and so sends the message again. A
//   message is never assembled across a gap.

import Primitives

/// The sending side of a flow-controlled queue for large messages to one replica.
struct LargeMessageSender {
    private var messages: [[UInt8]] = []
    /// The number of bytes of the first message that are already sent.
    private var offset = 0
    /// The number of queued bytes that aren't sent yet.
    private(set) var waiting = 0
    /// The offset of the next piece, and the offset that the receiver has acknowledged.
    private var (sent, taken): (UInt64, UInt64) = (0, 0)
    private var movedAt = MonotonicTime(nanoseconds: 0)
    /// `window` is the number of bytes that may be in flight. `mark` identifies the piece whose round trip is being timed to
    /// adjust `window`.
    private var window = UInt64(Limits.groupPartBytes)
    private var mark: (position: UInt64, sentAt: MonotonicTime)?

    var isEmpty: Bool { messages.isEmpty }

    mutating func enqueue(_ message: [UInt8], at now: MonotonicTime) {
        if messages.isEmpty { movedAt = now }
        messages.append(message)
        waiting += message.count
    }

    /// Handles the receiver's acknowledgement of all bytes up to `position`, and adjusts the window.
    mutating func handleAcknowledgement(upTo position: UInt64, at now: MonotonicTime) {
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

    /// Returns the next piece to send, or nil if the queue is empty or the window is full.
    mutating func nextPiece(at now: MonotonicTime) -> [UInt8]? {
        guard let message = messages.first else { return nil }
        if sent - taken >= window {
            // The window is full. After a timeout, treat all sent pieces as acknowledged, because lost pieces never get an
            // acknowledgement.
            guard movedAt + Limits.groupLaneTimeout <= now else { return nil }
            taken = sent
            movedAt = now
            mark = nil
        }
        let end = min(message.count, offset + Limits.groupPartBytes)
        var piece: [UInt8] = [
            StrongReplica.MessageKind.piece, (end < message.count ? 1 : 0) | (offset == 0 ? 2 : 0),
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

/// The receiving side of a `LargeMessageSender`, which reassembles large messages from their pieces.
struct LargeMessageReceiver {
    /// The bytes of an incomplete message.
    private var bytes: [UInt8] = []
    private var next: UInt64 = 0
    private var told: UInt64 = 0
    /// Whether the current message can't be completed, because a piece is missing (possibly the first).
    private var isTorn = true

    enum Outcome {
        case incomplete
        case complete([UInt8])
        /// The message exceeds the maximum size, and was discarded.
        case endless
    }

    mutating func receivePiece(_ piece: [UInt8]) -> Outcome {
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

    /// Returns an acknowledgement of the position received so far, or nil if that position was already acknowledged.
    mutating func takeAcknowledgement() -> [UInt8]? {
        guard next != told else { return nil }
        told = next
        var answer = [StrongReplica.MessageKind.taken]
        answer.appendBigEndian(next)
        return answer
    }
}

extension Limits {
    /// The maximum bytes of large messages in flight to one replica.
    static let groupWindowBytes = 1 << 20
    /// The time after which unacknowledged pieces are presumed lost with a broken session.
    static let groupLaneTimeout = MonotonicTime.Duration.seconds(10)
}
