import Identity
import NIOCore
import Primitives
import SidecarProtocol

extension PeerLink: LoopIterationEndHandler {
    /// Sends the workload's payload on a stream. The bytes are always accepted, or discarded if the stream is closed. After a
    /// result of false, stop reading from the local socket until `LocalStreamHandler.streamDidBecomeWritable` is called.
    package func write(_ bytes: ByteBuffer, on id: StreamID) -> Bool {
        guard bytes.readableBytes > 0, let stream = streams[id], !stream.wantsFinish else { return true }
        if stream.queue != nil {
            var rest = bytes
            stream.queue?.writeBuffer(&rest)
            stream.isBlocked = true
            return false
        }
        let isSmall = bytes.readableBytes <= Session.coalescedBytesMaximum
        if !isSmall { socket?.updatePacingFromTCPStatistics() }
        if isSmall || (waiting.isEmpty && !isOutputFull) {
            var rest = bytes
            guard encryptStreamData(&rest, pace.isSlow ? pace.turnBytes : bytes.readableBytes, on: stream)
            else {
                return true
            }
            if rest.readableBytes == 0 {
                guard isBackedUp else { return true }
                stream.isBlocked = true
                enqueueStreamForSending(stream)
                return false
            }
            // Queue the rest. If the stream has no flow-control credit, it resumes when a CREDIT frame arrives.
            stream.queue = rest
            if (session?.availableSendCredit(on: id) ?? 0) > 0 { enqueueStreamForSending(stream) }
        } else {
            stream.queue = bytes
            // On a slow connection, the stream may jump to the front of the send queue. To avoid starving the other queued
            // streams, it may jump again only after one of them has had a turn.
            enqueueStreamForSending(stream, atFront: pace.isSlow && stream.wentFirstAt != turnsInLine)
        }
        stream.isBlocked = true
        return false
    }

    /// Sends one of the workload's datagrams, or queues it until the output has room. A full queue drops its oldest datagram.
    ///
    /// - Parameter port: the port that the called workload uses, if it differs from the port that the caller first addressed. Nil
    ///   until such a port is known.
    package func writeDatagram(_ bytes: ByteBuffer, on id: StreamID, port: UInt16? = nil) {
        guard let stream = streams[id] else { return }
        guard waiting.isEmpty || !stream.datagrams.isEmpty, !isBackedUp, stream.datagrams.isEmpty else {
            if stream.datagrams.count >= Limits.waitingDatagramsMaximum {
                stream.datagrams.removeFirst()
                tally.datagramsDropped &+= 1
            }
            stream.datagrams.append((bytes, port))
            return enqueueStreamForSending(stream)
        }
        _ = encryptDatagram(bytes, port, on: stream)
    }

    // MARK: Back-pressure

    /// Whether any streams or state messages are waiting for room in the output.
    var hasQueuedOutput: Bool { !waiting.isEmpty || !stateMessages.isEmpty }

    private var pace: TCPPacingState { socket?.pace ?? TCPPacingState() }

    /// Whether the output is so full that even small payloads and datagrams must wait.
    private var isBackedUp: Bool {
        output.readableBytes >= PeerLink.outputBytesMaximum || socket?.hasRoom != true
    }

    /// The maximum number of bytes of large payloads or state store messages in one flush.
    private var flushBytesMaximum: Int { pace.isSlow ? pace.turnBytes : PeerLink.outputBytesMaximum }

    var isOutputFull: Bool {
        isBackedUp || socket?.hasTurnQueued == true || output.readableBytes >= flushBytesMaximum
    }

    func enqueueStreamForSending(_ stream: PeerLinkStream, atFront isFirst: Bool = false) {
        guard !stream.isWaiting else { return }
        stream.isWaiting = true
        stream.isFirst = isFirst
        if isFirst {
            stream.wentFirstAt = turnsInLine
            waiting.prepend(stream)
        } else {
            waiting.append(stream)
        }
        scheduleFlush()
    }

    /// Lets the waiting streams send in round-robin order while the output has room.
    func sendQueuedStreamsRoundRobin() {
        guard !isServingWaiting else { return }
        isServingWaiting = true
        defer { isServingWaiting = false }
        // Limit the number of turns, so that streams that start waiting during this loop are served in the next round.
        var turns = waiting.count
        while turns > 0, !isOutputFull, phase == .established, let stream = waiting.popFirst() {
            turns -= 1
            stream.isWaiting = false
            if !stream.isFirst { turnsInLine += 1 }
            guard !stream.isGone else { continue }
            if sendRoundRobinShare(of: stream) { turns += 1 }
        }
        if !waiting.isEmpty, !isOutputFull { scheduleFlush() }
    }

    /// Lets a stream send for one turn. Returns true if it has more to send and was moved to the back of the queue.
    private func sendRoundRobinShare(of stream: PeerLinkStream) -> Bool {
        while let datagram = stream.datagrams.first, !isBackedUp {
            stream.datagrams.removeFirst()
            guard encryptDatagram(datagram.bytes, datagram.port, on: stream) else { return false }
        }
        if var rest = stream.queue {
            stream.queue = nil
            socket?.updatePacingFromTCPStatistics()
            guard encryptStreamData(&rest, pace.turnBytes, on: stream) else { return false }
            if rest.readableBytes > 0 { stream.queue = rest }
        }
        if !stream.isEmpty {
            guard stream.isDatagram || (session?.availableSendCredit(on: stream.id) ?? 0) > 0 else {
                return false
            }
            enqueueStreamForSending(stream)
            return true
        }
        finishStreamIfDrained(stream)
        if stream.isBlocked {
            stream.isBlocked = false
            if !stream.isGone { stream.end.streamDidBecomeWritable() }
        }
        return false
    }

    /// Resumes a blocked stream after the peer has granted it more flow-control credit.
    func handleFlowControlCredit(_ id: StreamID) {
        guard let stream = streams[id], stream.isBlocked else { return }
        enqueueStreamForSending(stream)
    }

    func finishStreamIfDrained(_ stream: PeerLinkStream) {
        guard stream.wantsFinish, stream.isEmpty, !stream.isGone else { return }
        session?.finishStream(stream.id)
        receipts.hasUnwrittenSignal = true
        scheduleFlush()
        removeStreamIfClosed(stream.id)
    }

    func removeStreamIfClosed(_ id: StreamID) {
        guard session?.isDatagramStream(id) == nil else { return }
        streams[id]?.isGone = true
        streams[id] = nil
    }

    // MARK: State store messages

    func sendStateMessage(_ message: [UInt8]) {
        stateMessages.append(message)
        stateBytes += message.count
        sendQueuedStateMessages()
        guard stateBytes <= Limits.linkStateBytesMaximum else {
            return terminate(.limit, "the peer stopped reading: \(stateBytes) bytes of state are queued")
        }
        scheduleFlush()
    }

    /// Passes queued state store messages to the session while the output has room.
    private func sendQueuedStateMessages() {
        while stateBytesGiven < flushBytesMaximum, !isOutputFull, phase == .established,
            let message = stateMessages.popFirst()
        {
            if message.count > Session.coalescedBytesMaximum { socket?.updatePacingFromTCPStatistics() }
            stateBytes -= message.count
            stateBytesGiven += message.count
            session?.send(.state(message))
        }
    }

    // MARK: Encryption

    /// Encrypts up to `count` bytes into the output and removes them from `bytes`. Returns false if the stream or the session has
    /// closed.
    private func encryptStreamData(_ bytes: inout ByteBuffer, _ count: Int, on stream: PeerLinkStream) -> Bool
    {
        let count = min(count, bytes.readableBytes)
        let room = session?.requiredCapacity(forPayload: count) ?? 0
        var outcome = SendOutcome.gone
        var failure: SessionError?
        output.writeWithUnsafeMutableBytes(minimumWritableBytes: room) { out in
            bytes.withUnsafeReadableBytes { bytes in
                do throws(SessionError) {
                    outcome =
                        try session?.send(
                            UnsafeRawBufferPointer(rebasing: bytes[..<count]), on: stream.id, into: out)
                        ?? .gone
                } catch { failure = error }
            }
            guard case .sent(_, let written) = outcome else { return 0 }
            return written
        }
        if let failure {
            fail(failure)
            return false
        }
        guard case .sent(let taken, _) = outcome else {
            return dropDatagramOrResetStream(stream, after: outcome)
        }
        bytes.moveReaderIndex(forwardBy: taken)
        receipts.hasUnwrittenData = true
        scheduleFlush()
        return true
    }

    private func encryptDatagram(_ bytes: ByteBuffer, _ port: UInt16?, on stream: PeerLinkStream) -> Bool {
        if let port, port != stream.statedPort {
            stream.statedPort = port
            session?.send(.port(stream.id, port))
        }
        let room = session?.requiredCapacity(forPayload: bytes.readableBytes) ?? 0
        var outcome = SendOutcome.gone
        var failure: SessionError?
        output.writeWithUnsafeMutableBytes(minimumWritableBytes: room) { out in
            bytes.withUnsafeReadableBytes { bytes in
                do throws(SessionError) {
                    outcome = try session?.sendDatagram(bytes, on: stream.id, into: out) ?? .gone
                } catch { failure = error }
            }
            guard case .sent(_, let written) = outcome else { return 0 }
            return written
        }
        if let failure {
            fail(failure)
            return false
        }
        guard case .sent = outcome else { return dropDatagramOrResetStream(stream, after: outcome) }
        receipts.hasUnwrittenSignal = true
        scheduleFlush()
        return true
    }

    /// Handles a send that the session refused. Drops an oversized datagram, and otherwise resets the stream. Returns true if the
    /// stream is still usable.
    private func dropDatagramOrResetStream(_ stream: PeerLinkStream, after outcome: SendOutcome) -> Bool {
        guard !stream.isGone else { return false }
        // An oversized datagram is the workload's error, so drop it and keep the stream open.
        if stream.isDatagram, outcome == .gone, session?.isDatagramStream(stream.id) != nil {
            tally.datagramsDropped &+= 1
            return true
        }
        stream.isGone = true
        streams[stream.id] = nil
        scheduleFlush()
        stream.end.receiveReset(outcome == .notPermitted ? .policy : .sessionLost)
        return false
    }

    // MARK: Flushing

    /// Schedules a flush for the end of this event loop iteration, so that all of the iteration's output is written together.
    func scheduleFlush() {
        guard !isFlushScheduled else { return }
        isFlushScheduled = true
        sockets.scheduleAtEndOfIteration(self)
    }

    func scheduleFlushIfPending() {
        if !isFlushScheduled, (session?.flushByteCount ?? 0) > 0 { scheduleFlush() }
    }

    package func loopIterationDidEnd() {
        isFlushScheduled = false
        sendQueuedStateMessages()
        sendQueuedStreamsRoundRobin()
        flush()
        // The flush may have made room for waiting data.
        if hasQueuedOutput, !isOutputFull { scheduleFlush() }
        scheduleSessionTimer()
    }

    /// Encrypts the pending frames and writes all output to the socket.
    func flush() {
        guard let socket, phase != .closed else { return }
        stateBytesGiven = 0
        let count = session?.flushByteCount ?? 0
        if count > 0 {
            var failure: SessionError?
            output.writeWithUnsafeMutableBytes(minimumWritableBytes: count) { out in
                do throws(SessionError) { return try session?.flush(into: out) ?? 0 } catch {
                    failure = error
                    return 0
                }
            }
            if let failure { return fail(failure) }
        }
        receipts.recordWrite(output.readableBytes)
        guard output.readableBytes > 0 else { return }
        hadTraffic = true
        tally.writes &+= 1
        socket.write(output)
        // The buffer's storage is reused if the socket has written all of it.
        output.clear()
        // Close the link if too much is unsent. Replies would otherwise pile up for a peer that sends without reading.
        if socket.unsentByteCount > Limits.linkUnsentBytesMaximum {
            terminate(.limit, "the peer stopped reading: \(socket.unsentByteCount) bytes are queued")
        }
        scheduleIdleBufferRelease()
    }

    // MARK: Memory

    private func scheduleIdleBufferRelease() {
        guard !isTrimScheduled,
            max(output.storageCapacity, plaintext.storageCapacity, partial.storageCapacity)
                > PeerLink.retainedBytes
        else { return }
        isTrimScheduled = true
        eventLoop.assumeIsolated().scheduleTask(in: .seconds(1)) { self.freeIdleBuffers() }
    }

    /// Frees large buffers, unless there has been traffic since the last check.
    private func freeIdleBuffers() {
        isTrimScheduled = false
        if !hadTraffic {
            if output.readableBytes == 0 { output = ByteBuffer() }
            if partial.readableBytes == 0 { partial = ByteBuffer() }
            plaintext = ByteBuffer()
            sockets.freeBuffers()
        }
        hadTraffic = false
        scheduleIdleBufferRelease()
    }
}
