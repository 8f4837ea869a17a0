import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO

extension PeerLink: SessionSocketHandler {
    func socketDidRead(_ input: inout ByteBuffer) {
        guard phase == .handshaking || phase == .established else { return }
        let now = Now.current()
        tally.reads &+= 1
        hadTraffic = true
        currentRead = now.monotonic
        plaintext.clear(minimumCapacity: input.readableBytes + partial.readableBytes)
        do throws(SessionError) {
            try decryptRecords(&input, at: now)
            dispatchQueuedSessionEvents()
        } catch {
            dispatchQueuedSessionEvents()
            fail(error)
        }
        currentRead = nil
        scheduleFlushIfPending()
    }

    func socketDidBecomeWritable() { if hasQueuedOutput { scheduleFlush() } }

    func socketDidClose(_ socket: SessionSocket, reason why: String) {
        guard self.socket === socket else { return }
        self.socket = nil
        handleConnectionLoss(detail: why)
    }

    // MARK: Records

    /// Decrypts every complete record in `input` and parses its frames. The frames are dispatched only later, because an
    /// outstanding slice of `plaintext` would make the next write copy the whole buffer.
    private func decryptRecords(_ input: inout ByteBuffer, at now: Now) throws(SessionError) {
        while input.readableBytes > 0 {
            if partial.readableBytes == 0 {
                guard let count = try nextEncryptedRecordLength(input), count <= input.readableBytes else {
                    partial.writeBuffer(&input)
                    return
                }
                try decryptRecord(input, count, at: now)
                input.moveReaderIndex(forwardBy: count)
            } else {
                let count = try nextEncryptedRecordLength(partial)
                let wanted = (count ?? partial.readableBytes + 1) - partial.readableBytes
                if let part = input.readSlice(length: min(wanted, input.readableBytes)) {
                    partial.writeImmutableBuffer(part)
                }
                guard let count = try nextEncryptedRecordLength(partial), count <= partial.readableBytes
                else {
                    continue
                }
                try decryptRecord(partial, count, at: now)
                partial.clear()
            }
        }
    }

    private func nextEncryptedRecordLength(_ bytes: ByteBuffer) throws(SessionError) -> Int? {
        var failure: SessionError?
        let count = bytes.withUnsafeReadableBytes { bytes -> Int? in
            do throws(SessionError) { return try session?.nextMessageByteCount(bytes) } catch {
                failure = error
                return nil
            }
        }
        if let failure { throw failure }
        return count
    }

    private func decryptRecord(_ bytes: ByteBuffer, _ count: Int, at now: Now) throws(SessionError) {
        let base = plaintext.writerIndex
        var failure: SessionError?
        plaintext.writeWithUnsafeMutableBytes(minimumWritableBytes: count) { out in
            bytes.withUnsafeReadableBytes { bytes in
                do throws(SessionError) {
                    return try session?.receiveHandshakeMessageOrRecord(
                        UnsafeRawBufferPointer(rebasing: bytes[..<count]), into: out, at: now) ?? 0
                } catch {
                    failure = error
                    return 0
                }
            }
        }
        if let failure { throw failure }
        if phase == .handshaking, session?.hasFirstFlight == true { delegate?.linkBeganHandshake(self) }
        try parseAndQueueFrames(fromPlaintextOffset: base, at: now)
    }

    private func parseAndQueueFrames(fromPlaintextOffset base: Int, at now: Now) throws(SessionError) {
        var failure: SessionError?
        plaintext.withUnsafeReadableBytes { bytes in
            let record = UnsafeRawBufferPointer(rebasing: bytes[(base - plaintext.readerIndex)...])
            var cursor = 0
            do throws(SessionError) {
                while let event = try session?.nextEvent(in: record, cursor: &cursor, at: now) {
                    events.append((event, base))
                }
            } catch { failure = error }
        }
        if let failure { throw failure }
    }

    // MARK: Frames

    private func dispatchQueuedSessionEvents() {
        var events: [(event: SessionEvent, base: Int)] = []
        swap(&events, &self.events)
        for index in events.indices {
            guard phase == .handshaking || phase == .established else { break }
            dispatchSessionEvent(events[index].event, recordOffset: events[index].base)
        }
        events.removeAll(keepingCapacity: events.capacity <= 256)
        swap(&events, &self.events)
        for stream in touched {
            stream.isTouched = false
            if !stream.isGone { stream.end.flushReceivedPayload() }
        }
        touched.removeAll(keepingCapacity: touched.capacity <= 256)
    }

    private func dispatchSessionEvent(_ event: SessionEvent, recordOffset base: Int) {
        switch event {
        case .data(let id, let range):
            // Check the stream again, because handling an earlier event may have closed the stream or revoked its authorization.
            guard let stream = streams[id], stream.permit.isValid,
                let payload = plaintext.getSlice(at: base + range.lowerBound, length: range.count)
            else { return }
            markForEndOfBatchCallback(stream)
            stream.end.receive(payload)
        case .datagram(let id, let range):
            guard let stream = streams[id], stream.permit.isValid,
                let payload = plaintext.getSlice(at: base + range.lowerBound, length: range.count)
            else { return }
            markForEndOfBatchCallback(stream)
            stream.end.receiveDatagram(payload)
        case .end(let id):
            streams[id]?.end.receiveEndOfStream()
            removeStreamIfClosed(id)
        case .credit(let id): handleFlowControlCredit(id)
        case .cut(let id, let reason): handleStreamReset(id, reason)
        case .control(let frame): dispatch(frame)
        case .answered(let number): pings.removeValue(forKey: number)?.complete(at: readTime)
        case .established(let peer):
            phase = .established
            self.peer = peer
            delegate?.linkEstablished(self, peer)
        case .renewed(let peer):
            self.peer = peer
            delegate?.linkDidReauthenticate(self, peer)
        }
    }

    private func dispatch(_ frame: ControlFrame) {
        switch frame {
        case .open(let stream, let open): delegate?.link(self, opened: stream, open)
        case .reset(let stream, let reason): handleStreamReset(stream, reason)
        case .goodbye(let reason):
            delegate?.link(self, received: frame)
            terminate(reason, "the peer closed the session")
        case .port(let stream, let port): streams[stream]?.end.setDatagramPort(port)
        case .socket(let stream): receivePassedSocket(for: stream)
        case .borrows(let hasRoom): isPeerBorrowing = hasRoom
        case .account(let stream, let account): streams[stream]?.end.handlePassedSocketReport(account)
        case .finishesStreams: finishesStreams = true
        case .accepted(let stream):
            streams[stream]?.isAccepted = true
            delegate?.link(self, received: frame)
        case .calls, .ask, .verdicts, .head, .policy, .bundle, .instance, .state:
            delegate?.link(self, received: frame)
        }
    }

    private func handleStreamReset(_ id: StreamID, _ reason: CloseReason) {
        let stream = streams.removeValue(forKey: id)
        stream?.isGone = true
        closePassedSocket(for: id)
        delegate?.link(self, received: .reset(id, reason))
        stream?.end.receiveReset(reason)
    }

    private func markForEndOfBatchCallback(_ stream: PeerLinkStream) {
        guard !stream.isTouched else { return }
        stream.isTouched = true
        touched.append(stream)
    }
}
